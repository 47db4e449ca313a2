"""Rows of the internal tables, for tests that call one statement on Django's connection."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.store.gates.batches import insert_batch
from django_pgjobs.store.job_rows import NewJob
from tests.factories import pending_job

HOUR = timedelta(hours=1)
PAST = datetime(2021, 1, 1, tzinfo=UTC)
FUTURE = datetime(2100, 1, 1, tzinfo=UTC)
NAME = "tests.noop"

#: The id of a job that has no row in either job table.
OTHER = 10**12


def insert(table, **values):
    marks = ", ".join(["%s"] * len(values))
    with connection.cursor() as cursor:
        cursor.execute(
            f"INSERT INTO {table} ({', '.join(values)}) VALUES ({marks})", list(values.values())
        )


def select(columns, table, where="true"):
    """Return the sorted rows of a table, or the sorted values of a single column."""
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {columns} FROM {table} WHERE {where} ORDER BY {columns}")
        return [row if len(row) > 1 else row[0] for row in cursor.fetchall()]


def ids(jobs):
    return [job.id for job in jobs]


def pending_ids():
    return ids(ActiveJob.objects.filter(status="pending").order_by("id"))


def blocked_job(gate, **fields):
    return pending_job(status="blocked", held_by=gate, **fields)


def first_of_three(create=pending_job, *arguments, **fields):
    """Create three jobs, and return the one that is first by its due time and then by its id."""
    times = (PAST + HOUR, PAST, PAST)
    return [create(*arguments, scheduled_at=time, **fields) for time in times][1]


def new_job(**fields):
    defaults = {"job_name": NAME, "queue": "default", "tenant_id": 0, "priority": 0}
    defaults |= {"payload": "{}", "payload_version": 1, "max_attempts": 3, "idempotency_key": "k"}
    return NewJob(**defaults | fields)


def add_batch():
    return insert_batch(connection, name="")


def add_dependency(job_id, parent_id, wants="success", **values):
    values = {"is_batch": False, **values}
    insert("job_dependencies", job_id=job_id, parent_id=parent_id, wants=wants, **values)


def dependent_of(parent, wants="success", **values):
    job = blocked_job(f"job {parent.id}")
    add_dependency(job.id, parent.id, wants, **values)
    return job


def add_outcome(batch_id, job_id, status="completed", **values):
    values = {"status": status, "job_name": NAME, **values}
    insert("pgjobs_batch_outcomes", batch_id=batch_id, job_id=job_id, **values)


def add_position(gate, job_id, place):
    """A negative position belongs to the job that has its group's turn."""
    insert("job_places", gate=gate, job_id=job_id, place=place)


def add_key(job_id, **values):
    defaults = {"tenant_id": 0, "job_name": NAME, "idempotency_key": "k"}
    defaults |= {"taken_at": PAST, "expires_at": FUTURE}
    insert("job_keys", job_id=job_id, **defaults | values)


def add_use(gate, **values):
    defaults = {"used_at": PAST, "total": 1, "cost": 1, "expires_at": FUTURE}
    insert("limit_uses", gate=gate, **defaults | values)


def add_count(subject, counted_at=FUTURE):
    values = {"counted_at": counted_at, "worker_id": "other", "successes": 0, "failures": 5}
    insert("outcome_counts", subject=subject, **values)


def add_step(job_id, name="a", kind="receive", **values):
    defaults = {"tenant_id": 0, "started_at": PAST, "position": 1, "claim": 1}
    insert("pgjobs_steps", job_id=job_id, name=name, kind=kind, **defaults | values)


def add_message(job_id, name="a", **values):
    defaults = {"tenant_id": 0, "sent_at": PAST, "is_new": True, "payload": "1"}
    insert("pgjobs_messages", job_id=job_id, name=name, **defaults | values)


def add_reservation(job_id, **values):
    defaults = {"waits_for": "limit shop", "since": PAST, "is_starving": True}
    insert("pgjobs_reservations", job_id=job_id, **defaults | values)
