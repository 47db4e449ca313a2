"""Jobs of a group run one at a time, in the order in which they were committed."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import transaction

from django_pgjobs import enqueue_many
from django_pgjobs.maintenance.unblocking.gates import GateKeeper, GatePruner
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import actions
from django_pgjobs.operations.actions.rescheduling import reschedule
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.enqueue import enqueue_job
from django_pgjobs.store.gates.admission import Refusal, assign_positions, block_jobs
from django_pgjobs.worker.stages import limits as limit_stages
from tests.app.jobs import noop
from tests.store import calls
from tests.store.calls import new_job
from tests.worker.turns import worker

pytestmark = pytest.mark.quick

__all__ = ["worker"]

HOUR = timedelta(hours=1)


def enqueue(key: str = "k", **options) -> int:
    return noop.using(group=key, **options).enqueue().id


def stage(connection) -> None:
    """Let an hour pass for waiting jobs."""
    connection.execute(
        "UPDATE jobs_active SET scheduled_at = scheduled_at - interval '1 hour' "
        "WHERE status IN ('scheduled', 'failed', 'retryable')"
    )
    stage_jobs(connection, limit=100)


def ids(jobs) -> list[int]:
    return [job.id for job in jobs]


def test_one_runs_after_the_other_whatever_their_priorities(worker):
    first, second, third = enqueue(), enqueue(priority=9), enqueue(priority=5)
    other = enqueue("other")

    begun = worker.begin()

    assert set(ids(begun)) == {first, other}
    assert set(ActiveJob.objects.filter(status="blocked").values_list("held_by", flat=True)) == {
        "group 0/k"
    }
    worker.end(*begun)
    assert ids(worker.drain()) == [second, third]


def test_each_tenant_has_groups_of_its_own(worker):
    enqueue(tenant=1), enqueue(tenant=2)

    assert len(worker.begin()) == 2


def test_a_job_that_failed_keeps_its_group_until_it_has_finished(connection, worker):
    first, second = enqueue(), enqueue()
    (begun,) = worker.begin()

    worker.fail(begun, delay=HOUR)

    assert worker.begin() == []
    stage(connection)
    (begun,) = worker.begin()
    assert begun.id == first
    worker.fail(begun, may_retry=False)
    assert ids(worker.begin()) == [second]


def test_a_job_that_is_snoozed_keeps_its_group(connection, worker):
    first, _ = enqueue(), enqueue()
    (begun,) = worker.begin()

    worker.fail(begun, outcome=Outcome.SNOOZED, delay=HOUR)

    assert worker.begin() == []
    stage(connection)
    assert ids(worker.begin()) == [first]


def test_a_delayed_job_blocks_no_other_and_keeps_its_position(connection, worker):
    delayed, second, third = enqueue(delay=HOUR), enqueue(), enqueue()
    begun = worker.begin()
    assert ids(begun) == [second]

    stage(connection)

    assert worker.begin() == []
    worker.end(*begun)
    assert ids(worker.drain()) == [delayed, third]


@pytest.mark.parametrize("put_off", ["rescheduled", "debounced"])
def test_a_job_that_is_put_off_loses_its_turn(connection, worker, declare, put_off):
    """It had its turn, but waited for a limit: it has not started."""

    @declare(unique_by=(), debounce=HOUR)
    def later() -> None: ...

    worker.registry.add(later.definition)
    delayed = enqueue(delay=HOUR)
    second = later.using(group="k", delay=timedelta(0)).enqueue().id
    (begun,) = worker.begin()
    assert begun.id == second
    refusals = [Refusal(second, "limit bank", 1)]
    block_jobs(connection, refusals, [begun.fence_token], worker_id=worker.name)

    if put_off == "rescheduled":
        reschedule(None, [second], delay=HOUR)
    else:
        later.using(group="k").enqueue()

    stage(connection)
    begun = worker.begin()
    assert ids(begun) == [delayed]
    worker.end(*begun)
    assert ids(worker.begin()) == [second]


def test_the_order_is_that_of_the_commits_and_not_of_the_ids(connection, connect, worker):
    with transaction.atomic():
        last = enqueue()
        other = connect()
        with other.transaction():
            first = enqueue_job(other, new_job(job_name="tests.noop", group_key="k")).id
            assign_positions(other, [first])

    assert first > last
    assert ids(worker.drain()) == [first, last]


def test_many_of_one_call_keep_their_order(worker):
    enqueued = enqueue_many([noop.using(group="k").prepare() for _ in range(5)])

    assert ids(worker.drain()) == ids(enqueued)


def test_a_cancelled_job_is_skipped(connection, worker):
    first, second, third = enqueue(), enqueue(), enqueue()
    begun = worker.begin()

    actions.cancel(None, [second])

    worker.end(*begun)
    assert ids(begun) == [first]
    assert ids(worker.drain()) == [third]


def test_when_the_next_job_is_cancelled_maintenance_unblocks_the_one_after(connection, worker):
    _, second, third = enqueue(), enqueue(), enqueue()
    begun = worker.begin()
    calls.complete(connection, *begun)
    actions.cancel(None, [second])
    assert worker.begin() == []

    GateKeeper().run_once(connection, batch_size=10)

    assert ids(worker.begin()) == [third]


def test_a_redriven_job_goes_to_the_end_of_its_group(connection, worker):
    first, second = enqueue(), enqueue()
    worker.fail(*worker.begin(), may_retry=False)
    assert CompletedJob.objects.get().id == first

    actions.redrive(None, [first])

    assert ids(worker.drain()) == [second, first]


def test_a_redriven_job_loses_its_old_position(connection, worker):
    first, second = enqueue(), enqueue()
    calls.end(connection, *worker.begin(), worker=worker.name, may_retry=False)

    actions.redrive(None, [first])

    assert worker.begin() == []
    assert ids(worker.drain()) == [second, first]


def test_a_duplicate_key_gets_no_second_position(connection, worker):
    first = enqueue(unique_key="once")

    assert enqueue(unique_key="once") == first

    assert connection.execute("SELECT count(*) FROM job_places").fetchone() == (1,)


def test_nothing_is_left_of_a_group_when_its_jobs_have_finished(connection, worker):
    enqueue(), enqueue()
    worker.drain()
    assert connection.execute("SELECT count(*) FROM job_places").fetchone() == (0,)
    actions.cancel(None, [enqueue()])

    GatePruner().run_once(connection, batch_size=10)

    assert connection.execute("SELECT count(*) FROM job_places").fetchone() == (0,)


def test_the_pruner_asks_for_another_turn_while_its_batches_are_full(connection):
    actions.cancel(None, [enqueue() for _ in range(3)])

    reports = [GatePruner().run_once(connection, batch_size=2) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]


def test_a_bulk_insert_keeps_its_order_when_some_jobs_are_unique(worker, declare):
    @declare(unique_for=HOUR)
    def open_day() -> None: ...

    jobs = enqueue_many(job.using(group="k").prepare() for job in (open_day, noop))

    assert [job.id for job in worker.drain()] == [job.id for job in jobs]


def test_another_application_with_our_advisory_locks_holds_up_no_job_without_a_gate(
    worker, connection, connect, monkeypatch, caplog
):
    monkeypatch.setattr(limit_stages, "GATE_LOCK_TIMEOUT", "10ms")
    other = connect()
    other.execute("SELECT pg_advisory_lock(1785160052, hashtext('group 0/k') & 1023)")
    first, second, plain = enqueue(), enqueue(), noop.using(tenant=7).enqueue().id

    assert ids(worker.drain()) == [plain]
    assert "pg_locks" in caplog.text

    other.execute("SELECT pg_advisory_unlock_all()")
    GateKeeper(listen=False).run_once(connection, batch_size=100)
    assert [(job.id, job.attempt) for job in worker.drain()] == [(first, 1), (second, 1)]


def test_a_group_given_at_enqueue_overrides_group_by(db, declare):
    @declare(group_by="account")
    def book(account: int) -> None: ...

    book.using(group="own").enqueue(7)

    assert ActiveJob.objects.get().group_key == "own"
