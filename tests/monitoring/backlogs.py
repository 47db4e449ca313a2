"""Rows of work that stands still, and the problems that they cause."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.handler.errors import class_path
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.monitoring.status.health import read_health
from tests import factories

SECOND = timedelta(seconds=1)

LONG_AGO = timedelta(minutes=20)


def ago(time=LONG_AGO):
    return factories.server_now() - time


def set_up_site(connection):
    """Add a worker and a maintenance leader that stay alive."""
    # Later than any lease, or it would look as if the clock had been set back.
    later = factories.server_now() + timedelta(days=1)
    factories.JobWorkerFactory(
        worker_id=factories.WORKER, hostname="a", pid=1, heartbeat_at=later, release="2.0"
    )
    connection.execute("INSERT INTO maintenance_leader VALUES ('maintenance', 'm', %s)", [later])


def health_of(connection):
    return read_health(connection, get_settings())


def problems_of(connection):
    """Return the problems, except that the factories write history to default partitions."""
    return [one for one in health_of(connection).problems if one.kind != "partitions"]


def tree_of(connection):
    """Return the kind of each problem, with the kinds of its consequences."""
    return [(one.kind, [s.kind for s in one.consequences]) for one in problems_of(connection)]


def blocked(gate, *, due=LONG_AGO, **fields):
    return factories.ActiveJobFactory(
        status="blocked", held_by=gate, scheduled_at=ago(due), **fields
    )


def running_for(time=LONG_AGO, **fields):
    since = ago(time)
    return factories.running_job(locked_at=since, started_at=since, **fields)


def took(time, *, finished=timedelta(hours=1), **fields):
    """Add a completed job that ran for ``time``."""
    end = ago(finished)
    return factories.completed_job(completed_at=end, started_at=end - time, **fields)


def failing(*, attempts, since=LONG_AGO, fingerprint="f", **fields):
    """Add a job that backs off after ``attempts`` failures with one error."""
    job = factories.waiting_job(
        "failed",
        due_in=timedelta(hours=1),
        attempt=attempts,
        claims=attempts,
        max_attempts=25,
        started_at=ago(since),
        **fields,
    )
    for claim in range(1, attempts + 1):
        factories.JobAttemptFactory(
            job_id=job.pk,
            tenant_id=job.tenant_id,
            job_name=job.job_name,
            claim=claim,
            fingerprint=fingerprint,
            error_class="builtins.KeyError",
            error_message="secret",
            release="2.0",
        )
    return job


def hold_limit(connection, gate, job):
    connection.execute(
        "INSERT INTO job_seats VALUES (%s, %s, %s, 1)", [gate, job.fence_token, job.pk]
    )


def line_up(connection, gate, *jobs):
    for job in jobs:
        connection.execute("INSERT INTO job_places (gate, job_id) VALUES (%s, %s)", [gate, job.pk])


def old_batch():
    key = factories.query_value("SELECT nextval('jobs_id')")
    batch = factories.JobBatchFactory(id=key)
    type(batch).objects.filter(pk=key).update(created_at=ago())
    return batch


def skipped_schedule(connection, job, *, skips=3):
    schedule = factories.CronScheduleFactory(
        overlap="skip", last_job_id=job.pk, next_run_at=ago(-timedelta(hours=1))
    )
    connection.execute(
        "INSERT INTO cron_runs (schedule_id, slot_at, job_id, kind) "
        "SELECT %(id)s, now() - n * interval '1 min', CASE WHEN n = %(skips)s THEN %(job)s END, "
        "CASE WHEN n = %(skips)s THEN 'slot' ELSE 'skipped' END "
        "FROM generate_series(0, %(skips)s + 3) AS n",
        {"id": schedule.pk, "job": job.pk, "skips": skips},
    )
    return schedule


def expired(**fields):
    return factories.cancelled_job(fingerprint="expired", **fields)


def cancelled_by(gate, **fields):
    return factories.cancelled_job(
        error_class="django_pgjobs.exceptions.DependencyNotMet",
        error_message=f"Not run, because {gate} did not succeed.",
        end_reason="parent_failed",
        cause_id=int(gate.split()[1]),
        **fields,
    )


def snoozing(*, times=10, since=2 * LONG_AGO, **fields):
    job = factories.waiting_job(
        "retryable", due_in=timedelta(minutes=1), started_at=ago(since), claims=times, **fields
    )
    for claim in range(1, times + 1):
        factories.JobAttemptFactory(
            job_id=job.pk, claim=claim, outcome="snoozed", fingerprint=None
        )
    return job


def interrupted(*, times=10, **fields):
    meta = {"outages": {"requeued": times}}
    return factories.waiting_job(
        "retryable", due_in=timedelta(minutes=1), started_at=ago(), claims=20, meta=meta, **fields
    )


def denied(denial, *, seconds_ago=(200, 100, 0), **fields):
    """Add a job that got no connection, or no process, at each of these times."""
    claims = len(seconds_ago)
    job = factories.waiting_job("retryable", due_in=30 * SECOND, claims=claims, **fields)
    for claim, seconds in enumerate(seconds_ago, start=1):
        factories.JobAttemptFactory(
            job_id=job.pk,
            claim=claim,
            outcome="released",
            error_class=class_path(denial()),
            error_message="secret",
            fingerprint=None,
            finished_at=ago(seconds * SECOND),
        )
    return job


def suspended(**fields):
    return factories.waiting_job(
        "retryable", due_in=timedelta(days=9), started_at=ago(), claims=1, **fields
    )


def add_step(job, *, since=LONG_AGO, **fields):
    known = {"tenant_id": 0, "name": "a", "kind": "receive", "position": 1, "claim": job.claims}
    JobStep.objects.create(job_id=job.pk, started_at=ago(since), **known | fields)


def wait_for(job, awaited, kind="job", **fields):
    add_step(job, kind=kind, awaited_id=awaited.pk, is_watched=True, **fields)


def add_message(job, name):
    JobMessage.objects.create(
        job_id=job.pk, tenant_id=0, sent_at=ago(), is_new=False, name=name, payload="1"
    )


@pytest.fixture
def site(connection):
    set_up_site(connection)
    return connection


def add_worker(connection, queue="default"):
    connection.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, started_at, "
        "heartbeat_at) VALUES ('w', 'host', 1, %s, 1, now(), now())",
        [[queue]],
    )


def add_leader(connection):
    connection.execute(
        "INSERT INTO maintenance_leader VALUES ('maintenance', 'm', now() + interval '1 min')"
    )


def lose_worker(name):
    last_seen = ago(40 * SECOND)
    factories.JobWorkerFactory(worker_id=name, started_at=last_seen, heartbeat_at=last_seen)
    factories.running_job(worker=name, job_name="shop.resize")


def crashed(worker, *, recovered=SECOND, name="shop.resize", **fields):
    """Add a job that has succeeded since the reaper recovered it from a worker."""
    values = {"error_class": "django_pgjobs.exceptions.LeaseLost", "fingerprint": f"lost {name}"}
    return factories.JobAttemptFactory(
        job_id=factories.completed_job(job_name=name).pk,
        job_name=name,
        worker_id=worker,
        outcome="lost",
        finished_at=ago(recovered),
        **values | fields,
    )
