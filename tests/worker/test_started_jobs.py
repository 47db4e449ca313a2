"""A job that has started does not expire, and is not requeued if it must not run twice."""

from __future__ import annotations

from datetime import timedelta
from threading import Event

import pytest

from django_pgjobs.exceptions import EncryptionKeyMissing, StorageUnavailable
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import Outcome
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.attempts import Attempt, Phase, build_context
from django_pgjobs.worker.run.outcomes.end_attempt import end_from_outside
from tests.app.jobs import noop, snooze
from tests.store import calls

SOON = timedelta(seconds=10)


def test_a_snoozed_job_does_not_expire(db):
    snooze.using(expires=SOON).enqueue()
    run_jobs(raise_errors=False)
    advance("1h")

    assert len(run_jobs()) == 1


def test_a_job_that_was_only_claimed_expires(connection):
    job = noop.using(expires=SOON).enqueue()
    (claimed,) = calls.claim_jobs(connection).jobs
    calls.end(connection, claimed, Outcome.RELEASED, has_started=False)
    advance("1h")

    assert (run_jobs(), job.status) == ([], "cancelled")


@pytest.mark.parametrize("error", [StorageUnavailable("Down."), EncryptionKeyMissing("No key.")])
def test_an_error_that_requeues_others_ends_a_job_with_one_attempt(db, declare, error):
    @declare(max_attempts=1, on_failure=noop)
    def transfer():
        raise error

    job = transfer.enqueue()
    run_jobs(raise_errors=False)

    assert job.status == "dead"
    assert str(error) in job.error
    assert CompletedJob.objects.filter(job_name=noop.name).exists()


def test_a_job_with_one_attempt_still_waits_for_newer_code(db):
    noop.using(max_attempts=1).enqueue()
    ActiveJob.objects.update(payload={"new_argument": 1})

    run_jobs(raise_errors=False)

    assert ActiveJob.objects.values_list("status", "started_at").get() == ("retryable", None)


def test_an_attempt_that_was_released_as_unstarted_cannot_start(connection):
    noop.using(max_attempts=1).enqueue()
    (job,) = calls.claim_jobs(connection).jobs
    attempt = Attempt(job, build_context(job, "worker-a", Event()), "threads")

    end_from_outside([attempt])

    ending = attempt.outcome
    assert (ending.outcome, ending.has_started) == (Outcome.RELEASED, False)
    assert not attempt.advance(Phase.RUNNING)
