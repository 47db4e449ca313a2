"""Statements of producers: insert jobs in the caller's transaction, and wake workers.

A *key* here is a job's unique key. Most keys are enforced by a unique index. A key that several
unfinished jobs may *share* is recorded in another table instead, as a hash that is called its
gate.

In a queue with priority aging, a pending job gains one priority level each time it has waited for
``priority_worth`` milliseconds.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, fields
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from hashlib import sha256
from itertools import islice, starmap
from operator import attrgetter
from typing import Any, Final

from ..schema.gate_names import DEBOUNCE, KEY
from ..schema.job_columns import ENQUEUED, carried_columns
from ..states import JobStatus
from .connections.hidden_values import details_hidden
from .execute import (
    Executor,
    JobId,
    execute,
    fetch_rows,
    fetch_value,
    run,
    run_insert,
)
from .job_rows import WRITTEN_FIELDS
from .job_rows import KeyPolicy as KeyPolicy  # noqa: PLC0414
from .job_rows import NewJob as NewJob  # noqa: PLC0414

# The columns that COPY takes unchanged from a ``NewJob``: those of any insert (``ENQUEUED``),
# except for the key, which it never has, and the payload, which ``_COPY`` adds at the end. Those
# that may hold personal data come last, because an error quotes a line's first 100 characters.
_COPIED: Final = sorted(
    (
        column
        for column in carried_columns(ENQUEUED)
        if column.name not in {"payload", "idempotency_key"}
    ),
    key=attrgetter("is_private"),
)
_COPY: Final = (
    "/* pgjobs copy_jobs */ COPY jobs_active (id, epoch, created_at, scheduled_at, expires_at, "
    f"status, priority_worth, {', '.join(column.name for column in _COPIED)}, payload) FROM STDIN"
)
_timing_fields: Final = attrgetter("queue", "scheduled_at", "delay", "expires_at", "expires_in")

#: Lines per write. The server processes them while the next ones are built.
_LINES_AT_ONCE: Final = 100

#: Rows of each INSERT that replaces a COPY.
_ROWS_AT_ONCE: Final = 1_000

_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class InsertedJob:
    """A job that was just written."""

    id: JobId
    created_at: datetime


@dataclass(frozen=True, slots=True)
class WrittenJob:
    """The id of a job that was written, and its ``position`` (from 1) among the call's jobs."""

    position: int
    id: JobId


@dataclass(frozen=True, slots=True)
class IndexedKeyHolder:
    """The job that has the key at ``position`` (from 1) of a call.

    ``may_be_outgoing`` means that it is being cancelled, or is waiting for other jobs.
    It may then never do the work of a new enqueue.
    """

    position: int
    id: JobId
    may_be_outgoing: bool


@dataclass(frozen=True, slots=True)
class ReservedIds:
    """Ids for rows to be copied, and what the server knows about all of them.

    Attributes:
        ids: in ascending order.
        epoch: the epoch that new pending rows are written into.
        microseconds: the server's clock, in microseconds since 1970.
        aging_queues: the queues that have priority aging; None if there are none.
        priority_worth: milliseconds of waiting that one priority step is worth in each of them.
        has_row_security: row-level security applies to this role, which rules out COPY.
    """

    ids: list[JobId]
    epoch: int
    microseconds: int
    aging_queues: list[str] | None
    priority_worth: list[int] | None
    has_row_security: bool

    @property
    def now(self) -> datetime:
        """The server's clock."""
        return _UNIX_EPOCH + timedelta(microseconds=self.microseconds)

    def worth_in_queue(self, queue: str) -> int:
        """Return how many milliseconds of waiting one priority step is worth in a queue."""
        if self.aging_queues and self.priority_worth and queue in self.aging_queues:
            return self.priority_worth[self.aging_queues.index(queue)]
        return WORTH_WITHOUT_AGING


#: The worth of one priority step in a queue without aging: two thousand years.
WORTH_WITHOUT_AGING: Final = 2**46


def key_gate(job: NewJob) -> str:
    """Return the gate of all jobs with this one's key. It is hashed, so it holds no argument."""
    digest = sha256(f"{job.job_name}\0{job.shared_key or job.idempotency_key}".encode())
    return f"{DEBOUNCE if job.is_debounced else KEY}{job.tenant_id}/{digest.hexdigest()[:32]}"


def enqueue_job(connection: Executor, job: NewJob) -> InsertedJob | None:
    """Write one job; None if its key is taken or shared."""
    rows = run(connection, "enqueue/enqueue_job", job_params(job))
    return InsertedJob(*rows[0]) if rows else None


def enqueue_plain_job(connection: Executor, job: NewJob) -> InsertedJob:
    """Write a job that ``is_plain``: it has no priority, start time, expiry, key or group."""
    return InsertedJob(*run_insert(connection, "enqueue/enqueue_plain_job", job_params(job)))


def enqueue_job_and_wake(
    connection: Executor, job: NewJob, *, count: int = 1
) -> tuple[InsertedJob | None, int | None]:
    """Write one job, and notify up to ``count`` idle workers.

    Return the job, or None if its key is taken, and how many workers were notified, or None if the
    statement didn't look for any.
    """
    params = job_params(job) | {"count": count}
    job_id, created_at, notified = run_insert(connection, "enqueue/enqueue_job_and_wake", params)
    inserted = None if job_id is None else InsertedJob(job_id, created_at)
    return inserted, notified


def job_params(job: NewJob) -> dict[str, Any]:
    """Return a job as the parameters of a statement that writes it."""
    params = {name: getattr(job, name) for name in WRITTEN_FIELDS}
    # This is None for a job without a key.
    params["key_gate"] = job.idempotency_key and key_gate(job)
    return params


def enqueue_jobs(
    connection: Executor, jobs: Sequence[NewJob], ids: Sequence[JobId | None] | None = None
) -> list[WrittenJob]:
    """Write many jobs in one statement.

    A job whose key is taken is skipped, and isn't in the result. ``ids`` come from
    ``reserve_ids``, if the caller has already assigned them.
    """
    params = {
        "ids": None if ids is None else list(ids),
        **{f"{name}_array": list(map(attrgetter(name), jobs)) for name in WRITTEN_FIELDS},
    }
    return fetch_rows(connection, "enqueue/enqueue_jobs", params, WrittenJob)


def find_unfinished(
    connection: Executor, jobs: Sequence[NewJob], *, unless_gate: str | None = None
) -> list[IndexedKeyHolder]:
    """Return the unfinished jobs that hold the keys of ``jobs`` in the unique index."""
    params = {
        "tenant_ids": [job.tenant_id for job in jobs],
        "job_names": [job.job_name for job in jobs],
        "idempotency_keys": [job.idempotency_key for job in jobs],
        # Given a key's gate, find nothing if other jobs share that key, or if its holder is the
        # child of a workflow.
        "unless_gate": unless_gate,
    }
    return fetch_rows(connection, "enqueue/find_unfinished", params, IndexedKeyHolder)


def reserve_ids(connection: Executor, *, count: int) -> ReservedIds:
    """Return ids for rows to be copied."""
    (row,) = run(connection, "enqueue/reserve_ids", {"count": count})
    return ReservedIds(*row)


def wake_workers(connection: Executor, *, queue: str, count: int) -> int:
    """Notify up to ``count`` idle workers of a queue at the commit, and return how many."""
    params = {"queue": queue, "count": count}
    return int(fetch_value(connection, "enqueue/wake_workers", params))


def copy_jobs(connection: Executor, jobs: Sequence[NewJob]) -> list[JobId]:
    """Write very many jobs by COPY, several times faster than an INSERT.

    COPY has no ON CONFLICT, so the jobs must have no idempotency keys. The caller has
    opened a transaction, or a failure half-way leaves nothing but unused ids. Where row level
    security is on, INSERTs replace it.

    Returns:
        The ids, in the order of ``jobs``.
    """
    reserved = reserve_ids(connection, count=len(jobs))
    if reserved.has_row_security:
        for start in range(0, len(jobs), _ROWS_AT_ONCE):
            part = slice(start, start + _ROWS_AT_ONCE)
            enqueue_jobs(connection, jobs[part], reserved.ids[part])
        return reserved.ids
    lines = _copy_lines(jobs, reserved)
    with details_hidden(), connection.cursor() as cursor, cursor.copy(_COPY) as copy:
        while block := "\n".join(islice(lines, _LINES_AT_ONCE)):
            copy.write(f"{block}\n")
    return reserved.ids


def _copy_lines(jobs: Sequence[NewJob], reserved: ReservedIds) -> Iterator[str]:
    """Return the rows in COPY's text format. A value that jobs share is formatted only once."""
    format_value = cache(_format_value)
    format_timing = cache(partial(_format_timing, reserved))
    # Each of these iterates over all jobs, and yields one part of each line.
    ids = map(str, reserved.ids)
    timings = starmap(format_timing, map(_timing_fields, jobs))
    copied_columns = [map(format_value, map(attrgetter(column.field), jobs)) for column in _COPIED]
    payloads = map(_escaped, map(attrgetter("payload"), jobs))
    # In the order of ``_COPY``.
    return map("\t".join, zip(ids, timings, *copied_columns, payloads, strict=True))


def _format_timing(  # noqa: PLR0917 - the values of _timing_fields
    reserved: ReservedIds,
    queue: str,
    scheduled_at: datetime | None,
    delay: timedelta | None,
    expires_at: datetime | None,
    expires_in: timedelta | None,
) -> str:
    """Return the columns from epoch to priority_worth."""
    # The server's clock, as reserve_ids read it, decides what is due.
    now = reserved.now
    if scheduled_at:
        due = scheduled_at
    elif delay:
        due = now + delay
    else:
        due = now
    if expires_in and not expires_at:
        expires_at = due + expires_in
    status = JobStatus.SCHEDULED if due > now else JobStatus.PENDING
    # In the order of ``_COPY``: epoch, created_at, scheduled_at, expires_at, status,
    # priority_worth.
    columns = (reserved.epoch, now, due, expires_at, status.value, reserved.worth_in_queue(queue))
    return "\t".join(map(_format_value, columns))


def _format_value(value: object) -> str:
    if value is None:
        return r"\N"
    # Strings stay as they are: str() of an enum member would be its name.
    return _escaped(value) if isinstance(value, str) else str(value)


def _escaped(text: str) -> str:
    """Return a value in COPY's text format.

    See https://www.postgresql.org/docs/current/sql-copy.html#SQL-COPY-FILE-FORMATS
    """
    text = text.replace("\\", "\\\\")
    return text.replace("\t", "\\t").replace("\n", "\\n").replace("\r", "\\r")


# The stored options of each job name, for enqueueing without the job's code.


@dataclass(frozen=True, slots=True)
class Declaration:
    """A row of ``pgjobs_declarations``. An option that is None doesn't apply.

    Attributes:
        unique_for: an interval, as text.
        key_defaults: the handler's defaults for the arguments in the two keys, as JSON.
    """

    job_name: str
    queue_name: str | None = None
    priority: int | None = None
    max_attempts: int | None = None
    payload_version: int | None = None
    unique_for: str | None = None
    unique_by: Sequence[str] | None = None
    group_by: Sequence[str] | None = None
    key_defaults: str = "{}"
    tenant_by: str | None = None


def store_declarations(connection: Executor, declarations: Iterable[Declaration]) -> None:
    """Store what the code declares."""
    # Each call of run_jobs() stores all of them, and asdict() would copy every value.
    columns = [field.name for field in fields(Declaration)]
    rows = [{column: getattr(one, column) for column in columns} for one in declarations]
    for row in rows:
        row["key_defaults"] = json.loads(row["key_defaults"])
    execute(connection, "enqueue/store_declarations", {"declarations": json.dumps(rows)})


def find_declaration(connection: Executor, job_name: str) -> Declaration | None:
    """Return the stored options of a job name."""
    rows = fetch_rows(connection, "enqueue/find_declaration", {"job_name": job_name}, Declaration)
    return rows[0] if rows else None
