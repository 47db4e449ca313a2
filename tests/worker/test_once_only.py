"""The record of its start decides whether a job with max_attempts=1 runs again."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.exceptions import JobInterrupted
from django_pgjobs.handler.context import StopReason, tell_to_stop
from django_pgjobs.models import ActiveJob
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import Success, start_attempts
from django_pgjobs.store.maintenance.upkeep import reap_leases
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.run.starts import record_starts
from tests.app.jobs import noop
from tests.store import calls
from tests.worker.claims import orphans
from tests.worker.finishing import claim, write


def reap(connection, claimed):
    connection.execute("UPDATE jobs_active SET lease_expires = now() - interval '1 s'")
    reap_leases(connection, limit=10, **calls.BACKOFF)


def orphan(connection, claimed):
    orphans().requeue(connection, [])


def shut_down(connection, claimed):
    calls.end(connection, claimed, Outcome.RELEASED, delay=timedelta(0), has_started=None)


def lose_process(connection, claimed):
    calls.end(connection, claimed, Outcome.LOST, has_started=None)


@pytest.mark.parametrize("interrupt", [reap, orphan, shut_down, lose_process])
class TestInterruptions:
    def test_an_unstarted_job_keeps_its_attempt(self, connection, interrupt):
        noop.using(max_attempts=1).enqueue()
        (claimed,) = calls.claim_jobs(connection, starts=False).jobs

        interrupt(connection, claimed)

        assert claimed.attempt == 1
        assert ActiveJob.objects.values_list("attempt", "started_at").get() == (0, None)
        assert start_attempts(connection, [(claimed.id, claimed.fence_token)]) == []

    @pytest.mark.parametrize("is_old_worker", [False, True])
    def test_a_started_job_is_dead(self, connection, interrupt, is_old_worker):
        job = noop.using(max_attempts=1).enqueue()
        (claimed,) = calls.claim_jobs(connection, starts=not is_old_worker).jobs
        if is_old_worker:
            connection.execute("UPDATE jobs_active SET attempt = attempt + 1")

        interrupt(connection, claimed)

        assert job.status == "dead"


def test_a_job_that_always_crashes_before_its_start_ends_up_dead(connection):
    job = noop.using(max_attempts=1).enqueue()
    for _ in range(4):
        ActiveJob.objects.update(status="pending")
        lose_process(connection, *calls.claim_jobs(connection, starts=False).jobs)

    assert job.status == "dead"


@pytest.mark.parametrize("is_reaped", [True, False])
def test_a_job_does_not_start_after_its_lease_is_lost(connection, monkeypatch, is_reaped):
    monkeypatch.setattr("django_pgjobs.worker.run.starts._PAUSES", [0, 0])
    noop.using(max_attempts=1).enqueue()
    attempt = claim(connection)
    if is_reaped:
        reap(connection, attempt.job)
    else:
        tell_to_stop(attempt.context, StopReason.ISOLATED)

    with pytest.raises(JobInterrupted):
        record_starts([attempt])


def test_an_attempt_whose_outcome_is_rejected_is_no_orphan(connection):
    noop.enqueue()
    attempt, in_flight = claim(connection), AttemptsInFlight({"threads": PoolLoad(10)})
    in_flight.add([attempt])

    write(in_flight, [(attempt, Success(*attempt.key, None, log="\0"))])

    assert (len(in_flight), ActiveJob.objects.get().status) == (0, "running")
    assert orphans().requeue(connection, in_flight.tokens()) == []
