"""Calls of the store's functions, with defaults for most parameters."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim import claiming as claims
from django_pgjobs.store.enqueue import NewJob
from django_pgjobs.store.finish import finishing
from django_pgjobs.store.finish.finishing import Success, UnsuccessfulEnding
from django_pgjobs.store.maintenance import upkeep as maintain
from django_pgjobs.store.schedules import Firing
from django_pgjobs.worker.claim.chores import OrphanedClaims
from tests.factories import WORKER

LEASE = timedelta(minutes=5)
BACKOFF = {"backoff_base": timedelta(seconds=2), "backoff_cap": timedelta(minutes=10)}


def claim_jobs(connection, *, starts=True, **values):
    """Claim jobs. Unless ``starts`` is false, also start those that have a single attempt."""
    defaults = {
        "queue": "default",
        "worker_id": WORKER,
        "limit": 10,
        "lease": LEASE,
        "after_tenant": -1,
        "offset": 0.5,
        "default_weight": 10,
    }
    claim = claims.claim_jobs(connection, **{**defaults, **values})
    once = [(job.id, job.fence_token) for job in claim.jobs if job.max_attempts == 1]
    if starts and once:
        finishing.start_attempts(connection, once)
    return claim


def claim_jobs_of_tenant(connection, **values):
    defaults = {
        "queue": "default",
        "tenant_id": 0,
        "worker_id": WORKER,
        "limit": 10,
        "lease": LEASE,
    }
    return claims.claim_jobs_of_tenant(connection, **{**defaults, **values})


def complete(connection, *jobs, worker=WORKER, now=None, result=None):
    successes = [Success(job.id, job.fence_token, result) for job in jobs]
    written = finishing.complete_jobs(connection, successes, worker_id=worker, now=now)
    return [job.id for job in written]


def end(connection, job, outcome=Outcome.FAILED, *, worker=WORKER, now=None, **values):
    ending = UnsuccessfulEnding(
        id=job.id,
        fence_token=values.pop("fence_token", job.fence_token),
        outcome=outcome,
        **{name: value for name, value in values.items() if name not in BACKOFF},
    )
    backoff = {name: values.get(name, BACKOFF[name]) for name in BACKOFF}
    return finishing.end_attempts(connection, [ending], worker_id=worker, now=now, **backoff)


def renew(connection, job, *, worker=WORKER, fence_token=None, lease=LEASE, **values):
    attempts = [(job.id, fence_token or job.fence_token)]
    (renewal,) = finishing.renew_leases(
        connection, attempts, worker_id=worker, lease=lease, **values
    )
    return renewal


def report(connection, job, text, *, worker=WORKER):
    """Store the progress of an attempt; return whether it was stored."""
    progress = {(job.id, job.fence_token): text}
    return bool(finishing.report_progress(connection, progress, worker_id=worker))


def check(connection, *jobs, worker=WORKER):
    """Return the lost and cancelled attempts: whether they are still owned, by job."""
    attempts = [(job.id, job.fence_token) for job in jobs]
    renewals = finishing.check_leases(connection, attempts, worker_id=worker)
    return {renewal.id: renewal.is_owned for renewal in renewals}


def resolve(connection, job, fence_token=None, *, worker=WORKER):
    attempts = [(job.id, fence_token or job.fence_token)]
    return bool(finishing.resolve_attempts(connection, attempts, worker_id=worker))


def give_back(connection, *, in_flight=(), worker=WORKER):
    """Release orphaned claims; return their jobs."""
    orphans = OrphanedClaims(worker, PgJobsSettings(**BACKOFF))
    orphans.note_error()
    return orphans.requeue(connection, in_flight)


def reap(connection, **values):
    return maintain.reap_leases(connection, **{"limit": 10, **BACKOFF, **values})


def firing(schedule, slot, **values):
    defaults = {"queue": "default", "priority": 0, "max_attempts": 3, "meta": "{}"}
    return Firing(**{"schedule_id": schedule.id, "slot_at": slot, **defaults, **values})


def new_job(**values):
    defaults = {
        "job_name": "tests.noop",
        "queue": "default",
        "tenant_id": 0,
        "priority": 0,
        "payload": "{}",
        "payload_version": 1,
        "max_attempts": 3,
    }
    return NewJob(**{**defaults, **values})
