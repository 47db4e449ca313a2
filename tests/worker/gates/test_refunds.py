"""Only a job that starts spends a rate."""

from __future__ import annotations

import pytest

from django_pgjobs import Limit, operations
from django_pgjobs.store.execute import execute
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.run.outcomes.end_attempt import end_from_outside
from django_pgjobs.worker.stages.limits import refund
from tests.factories import pending_job, pending_jobs
from tests.store.rows import select
from tests.worker.stepped import options_of, stepped_worker
from tests.worker.turns import registry_of

__all__ = ["stepped_worker"]


def spent():
    (left,) = select("uses", "room_of_limit('limit llm', clock_timestamp())")
    return 35 - left


@pytest.fixture
def worker(stepped_worker):
    return stepped_worker(
        options_of(prefetch=True), registry_of(limits=[Limit("llm", per_day=35)])
    )


@pytest.mark.parametrize(("seconds", "kept"), [(5, 4), (0.001, 30)], ids=["slow", "fast"])
def test_a_worker_keeps_and_pays_for_the_jobs_that_get_a_slot_soon(worker, seconds, kept):
    load = worker._capacity.loads["threads"]
    load.run_time.note(0.001)
    load.times.note([("tests.noop", seconds)])
    pending_jobs(30)

    assert len(worker.claim()) == spent() == kept


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize("has_begun", [False, True])
def test_a_job_that_is_given_back_is_refunded_unless_it_began(worker, has_begun, is_cancelled):
    job = pending_job()
    (attempt,) = worker.claim()
    if has_begun:
        attempt.advance(Phase.RUNNING)
    if is_cancelled:
        operations.cancel([job.id])
        worker.database_worker.heartbeat.check_now([attempt])

    end_from_outside([attempt])
    worker.database_worker.finisher.take_step()

    assert spent() == has_begun


def test_a_retried_write_refunds_nothing_more(worker, connection):
    pending_jobs(2)
    first, _ = worker.claim()

    for _ in range(2):
        refund(connection, [first.job])

    assert spent() == 1


def test_a_locked_limit_does_not_keep_a_job_from_being_requeued(worker, connection, monkeypatch):
    monkeypatch.setattr("django_pgjobs.store.gates.admission._REFUND_LOCK_TIMEOUT", "1ms")
    pending_job()
    end_from_outside(worker.claim())

    with connection.transaction():
        execute(connection, "gates/lock_gates", {"gates": ["limit llm"], "timeout": "1s"})
        worker.database_worker.finisher.take_step()

    assert (select("locked_by", "jobs_active"), spent()) == ([None], 1)
