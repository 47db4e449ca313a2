"""Bulk operations on all jobs that match a filter."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
from django.contrib.auth import get_user_model

from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import actions, filters
from django_pgjobs.operations.actions import Cancellation, Redrive
from django_pgjobs.operations.actions.moves import iter_moves
from django_pgjobs.operations.actions.selection import retry_locked, throttled
from django_pgjobs.operations.filters import UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.producer.waking import awake
from django_pgjobs.states import JobStatus
from django_pgjobs.store.operations.administer import AffectedJob
from tests import factories
from tests.producer.notifications import add_worker
from tests.store.calls import claim_jobs, end

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

HOUR = timedelta(hours=1)


@pytest.fixture
def small_parts(monkeypatch):
    """Examine three rows per statement, and change two."""
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 3)
    monkeypatch.setattr(actions.selection, "BATCH", 2)


def redrive(**wanted):
    return actions.redrive_matching(None, UnsuccessfulFilter(**wanted))


def cancel(**wanted):
    return actions.cancel_matching(None, UnfinishedFilter(**wanted))


def ids(jobs):
    return [job.id for job in jobs]


# Redriving


@pytest.mark.parametrize(
    ("wanted", "fields", "others"),
    [
        ({"job": "a"}, {"job_name": "a"}, {"job_name": "b"}),
        ({"queue": "a"}, {"queue_name": "a"}, {"queue_name": "b"}),
        ({"tenant": 3}, {"tenant_id": 3}, {"tenant_id": 0}),
        ({"tenant": 0}, {"tenant_id": 0}, {"tenant_id": 3}),
        ({"fingerprint": "f"}, {"fingerprint": "f"}, {"fingerprint": None}),
        ({"batch": 1}, {"batch_id": 1}, {"batch_id": 2}),
        ({"status": "cancelled", "all": True}, {"status": "cancelled"}, {}),
        ({"all": True}, {}, {"status": "cancelled"}),
    ],
    ids=str,
)
def test_only_matching_jobs_are_redriven(small_parts, wanted, fields, others):
    wanted_jobs = [factories.dead_job(attempt=1, **fields) for _ in range(5)]
    other_jobs = [factories.dead_job(attempt=1, **others) for _ in range(5)]
    factories.completed_job(**{**fields, "status": JobStatus.COMPLETED})

    done = redrive(**wanted)

    assert done.redriven == ids(wanted_jobs)
    assert sorted(ActiveJob.objects.values_list("id", flat=True)) == ids(wanted_jobs)
    assert CompletedJob.objects.filter(id__in=ids(other_jobs)).count() == 5


def test_the_time_filters_of_a_redrive_use_the_finish_time():
    now = factories.server_now()
    old, new = (factories.dead_job(completed_at=now - hours * HOUR) for hours in (3, 1))

    assert redrive(until=now - 2 * HOUR).redriven == [old.id]
    assert redrive(since=now - 2 * HOUR, until=now - HOUR).redriven == []
    assert redrive(since=now - HOUR).redriven == [new.id]


def test_a_job_must_match_every_filter():
    job = factories.dead_job(job_name="a", tenant_id=3)
    factories.dead_job(job_name="a", tenant_id=4)
    factories.dead_job(job_name="b", tenant_id=3)

    assert redrive(job="a", tenant=3).redriven == [job.id]


def test_conflicts_are_reported_and_do_not_stop_the_redrive(small_parts):
    factories.pending_job(idempotency_key="k")
    jobs = [factories.dead_job(idempotency_key=key) for key in ("a", "k", "b", "c")]

    done = redrive(all=True)

    assert done.conflicting == [jobs[1].id]
    assert done.redriven == [jobs[0].id, jobs[2].id, jobs[3].id]


def test_attempts_are_reset_and_lineage_is_kept():
    job = factories.dead_job(generation=4)

    redrive(all=True)

    back = ActiveJob.objects.get()
    assert (back.attempt, back.claims, back.generation) == (0, job.claims, 5)


def test_a_job_that_dies_again_is_not_redriven_twice(small_parts, tables, connect):
    factories.dead_job(max_attempts=1)
    factories.dead_job()
    factories.dead_job()
    raw = connect()
    parts = actions.iter_redrives(None, UnsuccessfulFilter(all=True))
    next(parts)

    for job in claim_jobs(raw, limit=1).jobs:
        end(raw, job, may_retry=False)

    assert len(Redrive.sum(parts).redriven) == 1
    assert CompletedJob.objects.filter(status="dead").count() == 1


def test_jobs_that_die_after_the_start_are_not_redriven(monkeypatch):
    monkeypatch.setattr(actions.selection, "BATCH", 1)
    first = factories.dead_job()
    factories.dead_job()
    parts = actions.iter_redrives(None, UnsuccessfulFilter(all=True))

    done = [next(parts)]
    later = factories.dead_job()

    assert Redrive.sum([*done, *parts]).redriven == [first.id, first.id + 1]
    assert CompletedJob.objects.get() == later


def test_a_redrive_wakes_an_idle_worker(tables, connect):
    listener = connect()
    add_worker(listener, "a")
    listener.execute("LISTEN channel_a")
    factories.dead_job()
    awake.forget()

    redrive(all=True)

    assert [n.channel for n in listener.notifies(timeout=5, stop_after=1)] == ["channel_a"]


def test_cancelled_jobs_can_be_selected_by_fingerprint():
    expired, _ = (factories.cancelled_job(fingerprint=one) for one in ("expired", None))

    assert redrive(status="cancelled", fingerprint="expired").redriven == [expired.id]


@pytest.mark.parametrize(("rate", "size"), [(0.1, 1), (2, 2)])
def test_a_throttled_redrive_starts_with_the_jobs_of_one_second(rate, size):
    jobs = [factories.dead_job(attempt=1) for _ in range(3)]

    parts = actions.iter_redrives(None, UnsuccessfulFilter(all=True), rate=rate)

    assert next(parts).redriven == ids(jobs[:size])


def test_counting_changes_nothing(small_parts):
    for _ in range(7):
        factories.dead_job(job_name="a")
    factories.dead_job(job_name="b")

    assert actions.count_matching(None, UnsuccessfulFilter(job="a")) == 7
    assert actions.count_matching(None, UnsuccessfulFilter(job="b")) == 1
    assert CompletedJob.objects.count() == 8


# Cancelling


@pytest.mark.parametrize(
    ("wanted", "fields", "others"),
    [
        ({"job": "a"}, {"job_name": "a"}, {"job_name": "b"}),
        ({"queue": "a"}, {"queue_name": "a"}, {"queue_name": "b"}),
        ({"tenant": 3}, {"tenant_id": 3}, {"tenant_id": 0}),
        ({"batch": 1}, {"batch_id": 1}, {"batch_id": 2}),
        ({"status": "blocked"}, {"status": "blocked"}, {}),
    ],
    ids=str,
)
def test_only_matching_jobs_are_cancelled(small_parts, wanted, fields, others):
    wanted_jobs = factories.pending_jobs(5, **fields)
    other_jobs = factories.pending_jobs(5, **others)

    done = cancel(**wanted)

    assert done.cancelled == ids(wanted_jobs)
    assert sorted(ActiveJob.objects.values_list("id", flat=True)) == ids(other_jobs)


def test_running_jobs_that_match_are_asked_to_stop():
    waiting, running = factories.scheduled_job(), factories.running_job()

    done = cancel(all=True)

    assert (done.cancelled, done.requested) == ([waiting.id], [running.id])


def test_the_time_filters_of_a_cancellation_use_the_enqueue_time():
    now = factories.server_now()
    old, new = (factories.pending_job(created_at=now - hours * HOUR) for hours in (3, 1))

    assert cancel(until=now - HOUR).cancelled == [old.id]
    assert cancel(since=now - HOUR).cancelled == [new.id]


def test_jobs_enqueued_after_the_start_are_not_cancelled(small_parts):
    jobs = factories.pending_jobs(4)
    parts = actions.iter_cancellations(None, UnfinishedFilter(all=True))

    done = [next(parts)]
    later = factories.pending_job()

    assert Cancellation.sum([*done, *parts]).cancelled == ids(jobs)
    assert ActiveJob.objects.get() == later


def test_matching_operations_run_without_being_iterated(small_parts):
    factories.pending_jobs(5)
    dead = [factories.dead_job() for _ in range(5)]

    actions.cancel_matching(None, UnfinishedFilter(all=True))
    actions.redrive_matching(None, UnsuccessfulFilter(all=True))

    assert ids(ActiveJob.objects.order_by("id")) == ids(dead)


def test_locked_jobs_are_tried_again_without_the_others():
    answers = retry_locked([1, 2, 3], lambda missing: [AffectedJob(missing[0], 0)])

    assert list(answers) == [1, 2, 3]


# Errors


@pytest.mark.parametrize(
    ("act", "wanted"),
    [
        (actions.cancel_matching, UnfinishedFilter()),
        (actions.redrive_matching, UnsuccessfulFilter()),
        (actions.iter_cancellations, UnfinishedFilter()),
        (actions.iter_redrives, UnsuccessfulFilter()),
        (actions.iter_purges, UnsuccessfulFilter()),
        (partial(iter_moves, queue="other"), UnfinishedFilter()),
    ],
)
def test_the_permission_is_checked_before_iteration(act, wanted):
    user = get_user_model().objects.create_user("ada")

    with pytest.raises(PermissionRequired):
        act(user, wanted)


@pytest.mark.parametrize(
    ("kind", "values", "message"),
    [
        (UnfinishedFilter, {"job": ""}, "job .*255.* ''"),
        (UnfinishedFilter, {"queue": "a\x00"}, r"queue .*255.* 'a\\x00'"),
        (UnfinishedFilter, {"tenant": "3"}, "tenant .* '3'"),
        (UnfinishedFilter, {"tenant": 2**63}, f"tenant .* {2**63}"),
        (UnfinishedFilter, {"batch": "3"}, "batch .* '3'"),
        (UnfinishedFilter, {"all": "no"}, "all .* 'no'"),
        (UnfinishedFilter, {"status": "dead"}, "status .* blocked, failed, pending.* 'dead'"),
        (UnsuccessfulFilter, {"status": "pending"}, "status .* cancelled, dead.* 'pending'"),
        (UnsuccessfulFilter, {"status": None}, "status .* cancelled, dead.* None"),
        (UnsuccessfulFilter, {"fingerprint": 7}, "fingerprint .* 7"),
        (UnsuccessfulFilter, {"since": datetime(2026, 1, 1)}, "since .* aware"),
        (UnsuccessfulFilter, {"until": "now"}, "until .* aware .* 'now'"),
    ],
    ids=repr,
)
def test_an_invalid_filter_is_rejected(kind, values, message):
    with pytest.raises(OperationError, match=f"^{message}"):
        kind(**values)


@pytest.mark.parametrize(
    ("action", "wanted"),
    [
        (actions.iter_cancellations, UnfinishedFilter()),
        (actions.iter_purges, UnfinishedFilter()),
        (partial(iter_moves, queue="other"), UnfinishedFilter()),
        (actions.iter_redrives, UnsuccessfulFilter(status="cancelled")),
    ],
)
def test_a_filter_without_a_condition_is_rejected(action, wanted):
    with pytest.raises(OperationError, match="all=True"):
        action(None, wanted)


@pytest.mark.parametrize(
    "wanted",
    [UnfinishedFilter(tenant=0), UnfinishedFilter(status="pending"), filters.ChosenJobs((1,))],
)
def test_one_condition_is_enough(wanted):
    assert list(actions.iter_purges(None, wanted)) == []


def test_a_filter_takes_naive_times_without_time_zone_support(settings):
    settings.USE_TZ, settings.TIME_ZONE = False, "Asia/Tokyo"

    assert UnfinishedFilter(since=datetime(2026, 1, 1, 9)).since == datetime(
        2026, 1, 1, tzinfo=UTC
    )


# Throttling


def test_items_are_throttled_to_the_rate():
    waits, now = [], [100.0]

    def wait(seconds):
        waits.append(seconds)
        now[0] += seconds

    for part in throttled([[1, 2], [3, 4], [5]], 2.0, size=len, clock=lambda: now[0], wait=wait):
        now[0] += 0.25 * len(part)

    assert waits == [0.5, 0.5, 0.25]
    assert now[0] == 102.5


def test_nothing_is_throttled_without_a_rate():
    parts = throttled([[1]] * 3, None, size=len, wait=lambda seconds: pytest.fail("waited"))

    assert len(list(parts)) == 3
