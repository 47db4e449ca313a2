"""Bulk actions: each job is processed once, at the requested pace, even after a crash."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.contrib.auth import get_user_model
from django.db import connections
from psycopg.errors import ReadOnlySqlTransaction

from django_pgjobs import get_job
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.maintenance.bulk_actions import BulkActionRunner
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CompletedJob
from django_pgjobs.operations import bulk, filters
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.bulk import Pace, pace, requests, work
from django_pgjobs.operations.bulk.pace import Batch, next_batch
from django_pgjobs.operations.filters import ChosenJobs, UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.states import JobStatus
from django_pgjobs.store.operations.administer import list_bulk_actions
from django_pgjobs.store.operations.redrives import OutcomeCounts, count_redrive_outcomes
from tests import factories
from tests.store.calls import claim_jobs, complete, end
from tests.store.rows import FUTURE, PAST

SECOND = timedelta(seconds=1)


@pytest.fixture
def small_batches(monkeypatch):
    """Examine three rows per statement, and change two."""
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 3)
    monkeypatch.setattr(pace, "BATCH", 2)


def redrive(until=None, **options):
    """Request a redrive of all dead jobs."""
    wanted = UnsuccessfulFilter(until=until)
    total = bulk.preview(None, wanted).count
    return bulk.ask(None, "redrive", wanted, reason="Fixed.", total=total, **options)


def work_through(act):
    """Process all batches that are due, and return the bulk action's row."""
    while bulk.work_on(act.pk):
        pass
    return BulkAct.objects.get(pk=act.pk)


@pytest.mark.django_db
def test_each_job_is_processed_once_and_later_jobs_are_not(small_batches):
    dead = [factories.dead_job().pk for _ in range(7)]
    act = redrive()
    later = factories.dead_job().pk

    ended = work_through(act)

    assert sorted(ActiveJob.objects.values_list("pk", flat=True)) == dead
    assert CompletedJob.objects.get().pk == later
    assert (ended.done, ended.total, ended.stopped) == (7, 7, {})
    assert ended.ended_at is not None
    request, *batches = AuditEntry.objects.order_by("pk")
    assert (request.act, request.jobs, request.reason) == ("redrive jobs", 7, "Fixed.")
    assert sorted(i for entry in batches for i in entry.details["ids"]) == dead
    assert {entry.part_of for entry in batches} == {request.pk}
    assert {(entry.actor, entry.reason) for entry in batches} == {(request.actor, "Fixed.")}


@pytest.mark.django_db
@pytest.mark.parametrize("until", [None, FUTURE])
def test_a_job_that_dies_after_the_request_is_not_redriven(until):
    running = factories.running_job(max_attempts=1)
    dead = factories.dead_job()
    act = redrive(until)
    end(connections["default"], running, error_class="E", error_message="e")
    assert CompletedJob.objects.filter(pk=running.pk, status=JobStatus.DEAD).exists()

    work_through(act)

    assert list(ActiveJob.objects.values_list("pk", flat=True)) == [dead.pk]


@pytest.mark.django_db
def test_an_interrupted_batch_is_repeated_from_its_start(small_batches, monkeypatch):
    dead = [factories.dead_job().pk for _ in range(4)]
    act = redrive()
    bulk.work_on(act.pk)
    with monkeypatch.context() as broken:
        broken.setattr(BulkAct.objects, "using", _Broken)
        with pytest.raises(RuntimeError):
            bulk.work_on(act.pk)

    work_through(act)

    assert dict(ActiveJob.objects.values_list("pk", "generation")) == dict.fromkeys(dead, 1)


class _Broken:
    """Readable but unwritable rows, as if the process died after it redrove the jobs."""

    def __init__(self, alias):
        self._rows = BulkAct._default_manager.get_queryset().using(alias)
        self._reads = 0

    def filter(self, **conditions):
        if set(conditions) == {"pk"}:
            raise RuntimeError
        return self._rows.filter(**conditions)


@pytest.mark.slow
@pytest.mark.django_db
def test_the_remaining_jobs_follow_when_the_trial_jobs_complete(connection):
    for _ in range(8):
        factories.dead_job()
    act = redrive(pace=Pace(trial=5))

    work_through(act)
    first = list(ActiveJob.objects.order_by("pk"))
    waiting = bulk.work_on(act.pk)
    for job in claim_jobs(connection, limit=5).jobs:
        complete(connection, job)
    work_through(act)

    assert (len(first), waiting) == (5, 0)
    assert ActiveJob.objects.count() == 3


@pytest.mark.slow
@pytest.mark.django_db
def test_a_bulk_action_stops_when_a_trial_job_dies_again(connection):
    for _ in range(8):
        factories.dead_job(max_attempts=1)
    act = redrive(pace=Pace(trial=5))
    work_through(act)

    (job, *_) = claim_jobs(connection, limit=5).jobs
    end(connection, job, error_class="E", error_message="e")

    assert work_through(act).stopped == {"dead": 1, "of": 5}
    assert BulkAct.objects.get().ended_at is not None
    assert ActiveJob.objects.count() == 4


def test_a_bulk_action_stops_when_a_trial_job_is_cancelled(db):
    for _ in range(8):
        factories.dead_job()
    act = redrive(pace=Pace(trial=5))
    work_through(act)

    get_job(ActiveJob.objects.earliest("pk").pk).cancel()

    assert work_through(act).stopped == {"dead": 1, "of": 5}
    assert ActiveJob.objects.count() == 4


@pytest.mark.parametrize(
    ("wanted", "ends", "done", "elapsed", "batch"),
    [
        (Pace(), OutcomeCounts(), 0, 0, Batch(1_000)),
        (Pace(rate=10), OutcomeCounts(), 0, 1, Batch(10)),
        (Pace(rate=10), OutcomeCounts(), 0, 3600, Batch(20)),
        (Pace(rate=0.5), OutcomeCounts(), 0, 1, Batch(0, unused_time=SECOND)),
        (Pace(rate=0.5), OutcomeCounts(), 0, 3600, Batch(1)),
        (Pace(rate=5_000), OutcomeCounts(), 0, 1, Batch(1_000)),
        (Pace(rate=0.25), OutcomeCounts(), 0, 3600, Batch(1)),
        (Pace(rate=10), OutcomeCounts(), 0, 0.5, Batch(5)),
        (Pace(), OutcomeCounts(dead=10, untried=1), 11, 9, Batch(1_000)),
        (Pace(trial=5), OutcomeCounts(completed=4, retrying=1), 5, 9, Batch(0)),
        (
            Pace(tolerance=0),
            OutcomeCounts(retrying=10),
            99,
            9,
            Batch(0, stopped={"failed": 10, "of": 10}),
        ),
        (Pace(trial=5), OutcomeCounts(untried=4), 4, 9, Batch(0)),
        (Pace(trial=5), OutcomeCounts(completed=5, dead=1), 6, 9, Batch(1_000)),
        (Pace(trial=5), OutcomeCounts(), 0, 0, Batch(5)),
        (Pace(trial=5), OutcomeCounts(completed=4, snoozed=1), 5, 9, Batch(0)),
        (Pace(trial=5), OutcomeCounts(completed=5), 5, 9, Batch(1_000)),
        (
            Pace(tolerance=0.1),
            OutcomeCounts(completed=9, dead=1),
            99,
            9,
            Batch(0, stopped={"failed": 1, "of": 10}),
        ),
        (Pace(tolerance=0.1), OutcomeCounts(completed=8, retrying=1), 9, 9, Batch(10)),
        (Pace(tolerance=0.1), OutcomeCounts(completed=99, dead=9), 108, 9, Batch(108)),
        (Pace(tolerance=0.1), OutcomeCounts(), 0, 0, Batch(10)),
        (Pace(tolerance=0.1), OutcomeCounts(completed=5, untried=25), 30, 9, Batch(0)),
        (Pace(tolerance=0.1), OutcomeCounts(completed=1_000), 5_000, 0, Batch(1_000)),
        (Pace(tolerance=0.1), OutcomeCounts(snoozed=20, cancelled=20), 40, 9, Batch(40)),
        (Pace(tolerance=0.1, rate=500), OutcomeCounts(untried=7), 7, 9, Batch(3)),
        (Pace(tolerance=0.1, rate=2), OutcomeCounts(completed=99), 99, 1, Batch(2)),
        (Pace(trial=5), OutcomeCounts(cancelled=5), 5, 9, Batch(0, stopped={"dead": 5, "of": 5})),
    ],
)
def test_the_next_batch_depends_on_the_pace_and_the_outcomes(wanted, ends, done, elapsed, batch):
    assert next_batch(wanted, ends, done=done, elapsed=elapsed * SECOND) == batch


@pytest.mark.django_db
def test_an_operator_can_stop_a_bulk_action(small_batches):
    factories.pending_jobs(4)
    user = get_user_model().objects.create_user("ada")
    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=4)
    bulk.work_on(act.pk)

    with pytest.raises(PermissionRequired):
        bulk.stop(user, act.pk)
    stopped = [bulk.stop(None, act.pk), bulk.stop(None, act.pk)]

    assert stopped == [True, False]
    assert work_through(act).stopped == {"by": "the system"}
    assert ActiveJob.objects.count() == 2
    with pytest.raises(OperationError):
        bulk.stop(None, 0)


@pytest.mark.django_db
def test_chosen_jobs_are_deleted_with_their_attempts_unless_running(connection):
    pending, running, failed = (
        factories.pending_job(),
        factories.running_job(),
        factories.failed_job(),
    )
    dead = factories.dead_job()
    ids = tuple(job.pk for job in (pending, running, failed, dead))

    act = bulk.ask(None, "purge", ChosenJobs(ids), reason="Test data.", total=4)

    assert (work_through(act).done, work_through(act).skipped) == (3, 1)
    assert ActiveJob.objects.get().pk == running.pk
    assert not CompletedJob.objects.exists()
    assert not ActiveJob.objects.history_of(failed.pk)


def test_a_bulk_action_keeps_to_its_rate(db):
    factories.pending_jobs(2)
    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=2, pace=Pace(rate=1 / 3600))
    BulkAct.objects.update(stepped_at=PAST)

    assert work_through(act).done == 1


def test_the_time_that_a_batch_has_not_used_counts_toward_the_next(db):
    factories.pending_job()
    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=1, pace=Pace(rate=1.25))
    BulkAct.objects.update(stepped_at=PAST)

    ended = work_through(act)

    # A burst is worth two and a half jobs.
    assert ended.ended_at - ended.stepped_at == 0.4 * SECOND


def test_the_failures_of_all_batches_count_toward_the_tolerance(db, monkeypatch):
    monkeypatch.setattr(pace, "BATCH", 5)
    factories.CompletedJobFactory.create_batch(11, status=JobStatus.DEAD)
    act = redrive(pace=Pace(tolerance=1))
    for _ in range(2):
        bulk.work_on(act.pk)
    ActiveJob.objects.update(attempt=1)

    assert work_through(act).stopped == {"failed": 10, "of": 10}


def test_each_redriven_job_has_one_outcome(db):
    jobs = [
        factories.completed_job(),
        factories.dead_job(),
        factories.cancelled_job(),
        factories.failed_job(),
        factories.running_job(attempt=2),
        factories.waiting_job(JobStatus.RETRYABLE, due_in=SECOND, attempt=0),
        factories.pending_job(),
        factories.running_job(),
    ]
    purged = 2**62
    ids = [purged, *(job.pk for job in jobs)]

    assert count_redrive_outcomes(connections["default"], ids, since=PAST) == OutcomeCounts(
        completed=1, dead=1, cancelled=2, retrying=2, snoozed=1, untried=2
    )


def test_a_tolerance_does_not_slow_an_action_whose_jobs_cannot_fail(db):
    factories.pending_jobs(11)
    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=11, pace=Pace(tolerance=0.1))

    bulk.work_on(act.pk)

    assert not ActiveJob.objects.exists()


def test_a_cancellation_does_not_count_its_own_jobs_as_failures(db):
    factories.pending_jobs(2)

    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=2, pace=Pace(trial=1))

    assert work_through(act).done == 2


def test_a_redrive_keeps_an_earlier_end_time(db):
    old = factories.dead_job(completed_at=factories.server_now() - 60 * SECOND)
    factories.dead_job()

    work_through(redrive(old.completed_at + SECOND))

    assert ActiveJob.objects.get().pk == old.pk


def test_a_job_that_is_enqueued_after_the_request_is_not_cancelled(db):
    factories.pending_job()
    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=1)
    later = factories.pending_job()

    work_through(act)

    assert ActiveJob.objects.get() == later


def test_each_skipped_job_is_counted_once(db, small_batches):
    ids = tuple(factories.completed_job().pk for _ in range(3))

    assert work_through(bulk.ask(None, "cancel", ChosenJobs(ids), total=3)).skipped == 3


def test_stopping_a_bulk_action_leaves_the_others_running(db):
    stopped, other = (bulk.ask(None, "cancel", UnfinishedFilter(), total=1) for _ in range(2))

    bulk.stop(None, stopped.pk)

    assert BulkAct.objects.get(ended_at=None) == other


def test_the_parts_of_one_request_stop_together(db):
    first, _, *others = (
        bulk.ask(None, "cancel", UnfinishedFilter(), total=1, request_id=one).pk for one in "aabc"
    )

    bulk.stop(None, first)

    assert list_bulk_actions(connections["default"]) == others


def test_a_request_and_its_batches_are_logged_under_the_operator(db):
    factories.pending_job(queue_name="mail")
    wanted, anna = UnfinishedFilter(queue="mail"), SystemActor(name="anna")

    work_through(bulk.ask(anna, "move", wanted, options={"queue": "b"}, total=1))

    request, batch = AuditEntry.objects.order_by("pk")
    assert (request.subject, request.details["options"]) == ("queue:mail", {"queue": "b"})
    assert batch.actor == "anna"


@pytest.mark.parametrize(
    "wanted", [ChosenJobs((1, 2)), UnsuccessfulFilter(since=PAST + SECOND / 3, until=FUTURE)]
)
def test_a_filter_is_stored_exactly(wanted):
    assert requests.from_json(json.loads(json.dumps(requests.to_json(wanted)))) == wanted


def test_jobs_that_do_not_match_use_up_none_of_the_rate(db, small_batches):
    factories.pending_jobs(3)
    factories.pending_job(queue_name="mail")
    act = bulk.ask(
        None, "cancel", UnfinishedFilter(queue="mail"), total=1, pace=Pace(rate=1 / 3600)
    )
    BulkAct.objects.update(stepped_at=PAST)

    assert work_through(act).done == 1


def test_only_the_latest_redriven_jobs_are_watched(db, monkeypatch):
    monkeypatch.setattr(work, "BATCH", 1)
    _, latest = (factories.dead_job(attempt=1).pk for _ in range(2))
    factories.dead_job(attempt=1, payload={"$erased": True})

    assert work_through(redrive()).watched == [latest]


def test_a_bulk_action_that_another_process_works_on_is_skipped(connection):
    factories.pending_job()
    act = bulk.ask(None, "cancel", UnfinishedFilter(), total=1)

    with connection.transaction():
        connection.execute("SELECT FROM bulk_acts FOR UPDATE")
        assert bulk.work_on(act.pk) == 0


def test_maintenance_processes_a_bulk_action(tables, connection):
    jobs = [factories.dead_job().pk for _ in range(3)]
    redrive()

    report = BulkActionRunner().run_once(connection, batch_size=1_000)
    again = BulkActionRunner().run_once(connection, batch_size=1_000)

    assert (len(report.touched), again.touched) == (1, ())
    assert sorted(ActiveJob.objects.values_list("pk", flat=True)) == jobs


@pytest.mark.django_db
def test_a_request_needs_the_permission_of_its_action():
    user = get_user_model().objects.create_user("ada")

    for name in bulk.KINDS:
        with pytest.raises(PermissionRequired) as refused:
            bulk.ask(user, name, UnfinishedFilter(), total=1)
        verb = "reschedule" if name == "replay" else name
        assert refused.value.permission == f"django_pgjobs.{verb}_job"


def test_a_read_only_connection_is_replaced_after_a_failover(connection):
    factories.dead_job()
    redrive()
    persistent = connections["default"]
    persistent.close_at = None
    persistent.connection.execute("SET default_transaction_read_only = on")

    with pytest.raises(ReadOnlySqlTransaction):
        BulkActionRunner().run_once(connection, batch_size=100)
    BulkActionRunner().run_once(connection, batch_size=100)

    assert ActiveJob.objects.count() == 1


def test_a_failing_bulk_action_does_not_block_others(connection):
    factories.dead_job()
    BulkAct.objects.filter(pk=redrive().pk).update(act="of a newer release")
    redrive()

    BulkActionRunner().run_once(connection, batch_size=100)

    assert ActiveJob.objects.count() == 1
