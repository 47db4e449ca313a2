"""Every legal transition of a job, by the statement that makes it."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import actions
from django_pgjobs.states import MAX_AGE, TRANSITIONS, JobStatus, Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.finish.expiry import expire_retries
from django_pgjobs.store.gates.admission import Refusal, block_jobs
from django_pgjobs.store.gates.breakers import release_held_jobs
from django_pgjobs.store.gates.dependencies import hold_dependents
from django_pgjobs.store.operations.administer import cancel_jobs, reschedule_jobs
from django_pgjobs.store.operations.redrives import redrive_jobs
from tests import factories
from tests.invariants import check_invariants
from tests.store.calls import claim_jobs, complete, end, new_job, reap

PAST = timedelta(minutes=-1)
LAST = {"attempt": 3, "max_attempts": 3}


def cancel(connection, job):
    cancel_jobs(connection, [job.id], reason="")


def stage(connection, job):
    stage_jobs(connection, limit=10)


def claim(connection, job):
    claim_jobs(connection)


def release(connection, job):
    release_held_jobs(connection, breaker="bank", limit=10)


def refuse(connection, job):
    refusals = [Refusal(job.id, "limit bank", 1)]
    block_jobs(connection, refusals, [job.fence_token], worker_id=factories.WORKER)


def redrive(connection, job):
    redrive_jobs(connection, [job.id])


def depend(connection, job, parent):
    connection.execute(
        "INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants) "
        "VALUES (%s, %s, false, 'end')",
        [job.id, parent.id],
    )


def redrive_behind(connection, job):
    """Redrive a job that waits for another one."""
    depend(connection, job, factories.pending_job(id=job.id - 1, generation=1))
    actions.redrive(None, [job.id])


def redrive_parent(connection, job):
    parent = factories.dead_job(id=job.id - 1)
    depend(connection, job, parent)
    redrive(connection, parent)
    hold_dependents(connection, [parent.id])


def redrive_early(connection, job):
    CompletedJob.objects.update(started_at=None, scheduled_at=factories.server_now() - 60 * PAST)
    redrive(connection, job)


def put_off(connection, job):
    reschedule_jobs(connection, [job.id], at=None, delay=-60 * PAST)


def put_off_in_group(attempt):
    def way(connection, job):
        ActiveJob.objects.update(group_key="a", started_at=job.created_at)
        ActiveJob.objects.update(attempt=attempt, claims=attempt)
        put_off(connection, job)
        # The invariants would miss the job's position and its earlier attempt.
        ActiveJob.objects.update(group_key=None, started_at=None, attempt=0, claims=0)

    return way


def outlive(connection, job):
    ActiveJob.objects.update(meta={"data": {MAX_AGE: 60}}, expires_at=job.created_at)
    expire_retries(connection, limit=1, events=True)


def ending(outcome, **values):
    return lambda connection, job: end(connection, job, outcome, **values)


def waiting(status):
    return lambda **fields: factories.waiting_job(status, due_in=PAST, **fields)


STARTS = {
    "scheduled": waiting(JobStatus.SCHEDULED),
    "failed": lambda: factories.failed_job(
        due_in=PAST, created_at=factories.server_now() + 60 * PAST
    ),
    "retryable": waiting(JobStatus.RETRYABLE),
    "blocked": lambda: factories.ActiveJobFactory(status="blocked", held_by="breaker bank"),
    "pending": factories.pending_job,
    "running": factories.running_job,
    "completed": factories.completed_job,
    "dead": factories.dead_job,
    "cancelled": factories.cancelled_job,
}

#: How a job gets from one to the other: each way that there is.
WAYS = {
    ("scheduled", "pending"): [stage],
    ("failed", "pending"): [stage],
    ("retryable", "pending"): [stage],
    ("blocked", "pending"): [release],
    ("pending", "running"): [claim],
    ("blocked", "scheduled"): [put_off],
    ("pending", "scheduled"): [put_off],
    **{(status, "failed"): [put_off_in_group(1)] for status in ("blocked", "pending")},
    **{(status, "retryable"): [put_off_in_group(0)] for status in ("blocked", "pending")},
    ("running", "completed"): [complete],
    ("running", "failed"): [ending(Outcome.FAILED), ending(Outcome.TIMEOUT)],
    ("running", "blocked"): [refuse],
    ("running", "pending"): [ending(Outcome.RELEASED, delay=timedelta(0))],
    ("running", "retryable"): [ending(Outcome.SNOOZED), ending(Outcome.RELEASED)],
    ("running", "cancelled"): [ending(Outcome.CANCELLED)],
    ("running", "dead"): [lambda c, job: end(c, job, may_retry=False)],
    ("dead", "pending"): [redrive],
    ("dead", "blocked"): [redrive_behind],
    ("cancelled", "pending"): [redrive],
    ("cancelled", "blocked"): [redrive_behind],
    ("cancelled", "scheduled"): [redrive_early],
    **{
        (status, "blocked"): [redrive_parent]
        for status in ("scheduled", "failed", "retryable", "pending")
    },
    **{
        (status, target): [way]
        for target, way in (("cancelled", cancel), ("dead", outlive))
        for status in ("scheduled", "failed", "retryable", "blocked", "pending")
    },
}


def status_of(job):
    for model in (ActiveJob, CompletedJob):
        found = model.objects.filter(pk=job.pk).values_list("status", flat=True)
        if found:
            return str(found[0])
    return None


@pytest.mark.parametrize(
    ("start", "target", "way"),
    [
        pytest.param(start, target, way, id=f"{start}-{target}-{number}")
        for (start, target), ways in WAYS.items()
        for number, way in enumerate(ways)
    ],
)
def test_a_legal_transition(connection, start, target, way):
    job = STARTS[start]()

    way(connection, job)

    assert status_of(job) == target
    assert check_invariants(connection) == []


def test_the_tested_transitions_are_those_of_the_table():
    legal = {(start.value, to.value) for start, after in TRANSITIONS.items() for to in after}

    assert set(WAYS) == legal


@pytest.mark.parametrize(
    ("fields", "target"),
    [
        ({}, "pending"),
        ({"attempt": 2}, "failed"),
        (LAST, "dead"),
        ({"losses": 2}, "dead"),
        ({"cancel_requested": True}, "cancelled"),
    ],
    ids=str,
)
def test_a_lost_job_takes_the_transition_that_its_row_calls_for(connection, fields, target):
    job = factories.running_job(lease_expired_by=-PAST, **fields)

    reap(connection)

    assert status_of(job) == target


#: How an owner may end an attempt.
ENDS = {"complete": complete} | {
    outcome.value: ending(outcome) for outcome in Outcome if outcome != Outcome.COMPLETED
}


@pytest.mark.parametrize("name", ENDS)
def test_a_running_job_whose_cancellation_was_requested_is_cancelled(connection, name):
    job = factories.running_job(cancel_requested=True)

    ENDS[name](connection, job)

    assert status_of(job) == "cancelled"


@pytest.mark.parametrize("start", [status for status in STARTS if status != "running"])
def test_an_attempt_that_is_not_running_cannot_be_ended(connection, start):
    job = STARTS[start]()
    job.fence_token = job.fence_token or 1

    for end_it in ENDS.values():
        end_it(connection, job)
    reap(connection)

    assert status_of(job) == start


# A duplicate


def test_a_job_that_waits_for_its_retry_keeps_its_key(connection):
    """So a second one cannot overtake it, and neither gets stuck."""
    from django_pgjobs.producer.enqueueing import enqueue_one

    first = enqueue_one(new_job(idempotency_key="k"))
    (claimed,) = claim_jobs(connection).jobs
    end(connection, claimed, delay=timedelta(0))

    twin = enqueue_one(new_job(idempotency_key="k"))
    stage_jobs(connection, limit=10)
    other = enqueue_one(new_job(idempotency_key="other"))
    again = claim_jobs(connection).jobs

    assert (twin.id, twin.created) == (first.id, False)
    assert [job.id for job in again] == [first.id, other.id]
    complete(connection, *again)
    assert enqueue_one(new_job(idempotency_key="k")).created
