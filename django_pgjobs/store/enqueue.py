"""Statements of producers: insert jobs in the caller's transaction, and wake workers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from operator import attrgetter
from typing import Any, Final

from ..gate_names import DEBOUNCE, KEY
from ..states import JobStatus
from .connections.hidden_values import details_hidden
from .execute import Executor, JobId, fetch_rows, fetch_value, run
from .gates.dependencies import Dependency

# Private columns come last, because an error quotes the first hundred characters of a line.
_COPY: Final = (
    "/* pgjobs copy_jobs */ COPY jobs_active (id, epoch, tenant_id, created_at, scheduled_at, "
    "expires_at, status, max_attempts, priority, priority_worth, payload_version, job_name, "
    "queue_name, group_key, meta, payload) FROM STDIN"
)

#: Lines per write. The server processes them while the next ones are built.
_LINES_AT_ONCE: Final = 100

#: Rows of each INSERT that replaces a COPY.
_ROWS_AT_ONCE: Final = 1_000

_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyPolicy:
    """Deduplication policy for jobs with the same key, beyond returning an unfinished one.

    Attributes:
        period: how long after its enqueue a job holds its key, even if it has finished.
        replaces: a job that hasn't started gets the new job's arguments.
        postpones: it gets the new job's start time too.
        at_most: the longest that it can be postponed, counted from its enqueue.
        is_until_begun: a job releases its key when it starts.
        if_started: what ``replaces`` does about a job that has started: enqueue, skip or raise.
    """

    period: timedelta = timedelta(0)
    replaces: bool = False
    postpones: bool = False
    at_most: timedelta | None = None
    is_until_begun: bool = False
    if_started: str = "enqueue"


# Not frozen: that doubles the construction time, and a bulk insert makes thousands.
@dataclass(slots=True)
class NewJob:
    """A job that is about to be written: validated and encoded."""

    job_name: str
    queue: str
    tenant_id: int
    priority: int
    # Left out of repr(), so that no log and no error page shows them.
    payload: str = field(repr=False)
    payload_version: int
    max_attempts: int
    scheduled_at: datetime | None = None
    delay: timedelta | None = None
    expires_at: datetime | None = None
    expires_in: timedelta | None = None
    idempotency_key: str | None = None
    group_key: str | None = None
    meta: str | None = field(default=None, repr=False)
    batch_id: int | None = None
    dependencies: tuple[Dependency, ...] = ()
    key_policy: KeyPolicy | None = None
    #: Its key, if other unfinished jobs may have it too, so that it isn't in the unique index.
    shared_key: str | None = None
    #: From ``reserve_ids``; None for the next one.
    id: JobId | None = None
    #: A batch that the same call creates: its own, or a parent that has members, all of them new.
    new_batch_id: int | None = None
    #: Only its ``unique_for`` key is taken. The same call inserts the job later.
    is_reservation: bool = False

    @property
    def is_debounced(self) -> bool:
        """True if its definition has ``debounce``."""
        return self.key_policy is not None and self.key_policy.is_until_begun

    @property
    def is_linked(self) -> bool:
        """True if other statements have to follow that of the job itself."""
        return bool(self.batch_id or self.dependencies)

    @property
    def is_plain(self) -> bool:
        """True if ``enqueue_plain_job`` can insert it."""
        return (
            self.priority == 0
            and self.scheduled_at is None
            and self.delay is None
            and self.expires_at is None
            and self.expires_in is None
            and self.idempotency_key is None
            and self.group_key is None
        )


@dataclass(frozen=True, slots=True)
class InsertedJob:
    """A job that was just written."""

    id: JobId
    created_at: datetime


@dataclass(frozen=True, slots=True)
class WrittenJob:
    """The job at ``position`` (from 1) of a call has this id."""

    position: int
    id: JobId


@dataclass(frozen=True, slots=True)
class ReservedIds:
    """Ids for rows to be copied, and what the server knows about all of them.

    Attributes:
        ids: in ascending order.
        epoch: of pending rows.
        microseconds: of the server's clock, since 1970.
        aging_queues: whose priorities age; None for none.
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


#: The worth of one priority step in a queue without aging: two thousand years.
STRICT: Final = 2**46


def key_gate(job: NewJob) -> str:
    """Return the gate of all jobs with this one's key. It is hashed, so it holds no argument."""
    digest = sha256(f"{job.job_name}\0{job.shared_key or job.idempotency_key}".encode())
    return f"{DEBOUNCE if job.is_debounced else KEY}{job.tenant_id}/{digest.hexdigest()[:32]}"


def enqueue_job(connection: Executor, job: NewJob) -> InsertedJob | None:
    """Write one job; None if its key is taken or shared. See sql/enqueue/enqueue_job.sql."""
    rows = run(connection, "enqueue/enqueue_job", params_of(job))
    return InsertedJob(*rows[0]) if rows else None


def enqueue_plain_job(connection: Executor, job: NewJob) -> InsertedJob:
    """Write a job that ``is_plain``. See sql/enqueue/enqueue_plain_job.sql."""
    (row,) = run(connection, "enqueue/enqueue_plain_job", params_of(job))
    return InsertedJob(*row)


def enqueue_job_and_wake(
    connection: Executor, job: NewJob, *, count: int = 1
) -> tuple[InsertedJob | None, int | None]:
    """Return the new job and the number notified. See sql/enqueue/enqueue_job_and_wake.sql."""
    params = params_of(job) | {"count": count}
    ((job_id, created_at, notified),) = run(connection, "enqueue/enqueue_job_and_wake", params)
    return None if job_id is None else InsertedJob(job_id, created_at), notified


def params_of(job: NewJob) -> dict[str, Any]:
    """Return a job as the parameters of a statement that writes it."""
    return {
        "job_name": job.job_name,
        "queue": job.queue,
        "tenant_id": job.tenant_id,
        "priority": job.priority,
        "payload": job.payload,
        "payload_version": job.payload_version,
        "max_attempts": job.max_attempts,
        "scheduled_at": job.scheduled_at,
        "delay": job.delay,
        "expires_at": job.expires_at,
        "expires_in": job.expires_in,
        "idempotency_key": job.idempotency_key,
        "key_gate": job.idempotency_key and key_gate(job),
        "group_key": job.group_key,
        "meta": job.meta,
    }


def enqueue_jobs(
    connection: Executor, jobs: Sequence[NewJob], ids: Sequence[JobId | None] | None = None
) -> list[WrittenJob]:
    """Write many jobs in one statement. See sql/enqueue/enqueue_jobs.sql."""
    params = {
        "ids": None if ids is None else list(ids),
        "job_names": [job.job_name for job in jobs],
        "queues": [job.queue for job in jobs],
        "tenant_ids": [job.tenant_id for job in jobs],
        "priorities": [job.priority for job in jobs],
        "payloads": [job.payload for job in jobs],
        "payload_versions": [job.payload_version for job in jobs],
        "max_attempts": [job.max_attempts for job in jobs],
        "scheduled_at": [job.scheduled_at for job in jobs],
        "delays": [job.delay for job in jobs],
        "expires_at": [job.expires_at for job in jobs],
        "expires_in": [job.expires_in for job in jobs],
        "idempotency_keys": [job.idempotency_key for job in jobs],
        "group_keys": [job.group_key for job in jobs],
        "metas": [job.meta for job in jobs],
    }
    return fetch_rows(connection, "enqueue/enqueue_jobs", params, WrittenJob)


def find_unfinished(
    connection: Executor, jobs: Sequence[NewJob], *, unless_gate: str | None = None
) -> list[WrittenJob]:
    """Return the holders of the keys of ``jobs``. See sql/enqueue/find_unfinished.sql."""
    params = {
        "tenant_ids": [job.tenant_id for job in jobs],
        "job_names": [job.job_name for job in jobs],
        "idempotency_keys": [job.idempotency_key for job in jobs],
        "unless_gate": unless_gate,
    }
    return fetch_rows(connection, "enqueue/find_unfinished", params, WrittenJob)


def reserve_ids(connection: Executor, *, count: int) -> ReservedIds:
    """Return ids for rows to be copied. See sql/enqueue/reserve_ids.sql."""
    (row,) = run(connection, "enqueue/reserve_ids", {"count": count})
    return ReservedIds(*row)


def wake_workers(connection: Executor, *, queue: str, count: int) -> int:
    """Notify some idle workers at commit, return how many. See sql/enqueue/wake_workers.sql."""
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
    worth = dict(zip(reserved.aging_queues or (), reserved.priority_worth or (), strict=True))
    # Jobs of one definition and with the same options differ in id and payload only.
    middles: dict[tuple[object, ...], str] = {}
    lines = []
    with details_hidden(), connection.cursor() as cursor, cursor.copy(_COPY) as copy:
        for job_id, job in zip(reserved.ids, jobs, strict=True):
            shared = _all_but_payload(job)
            middle = middles.get(shared)
            if middle is None:
                middle = _middle_of_line(job, reserved, worth.get(job.queue, STRICT))
                middles[shared] = middle
            lines.append(f"{job_id}\t{middle}\t{_escaped(job.payload)}\n")
            if len(lines) == _LINES_AT_ONCE:
                copy.write("".join(lines))
                lines.clear()
        copy.write("".join(lines))
    return reserved.ids


_all_but_payload: Final = attrgetter(
    *(one.name for one in fields(NewJob) if one.name not in {"payload", "shared_key"})
)


def _middle_of_line(job: NewJob, reserved: ReservedIds, priority_worth: int) -> str:
    """Return the columns between id and payload, in COPY's text format."""
    # The server's clock, as reserve_ids read it, decides what is due.
    now = reserved.now
    due = job.scheduled_at or (now + job.delay if job.delay else now)
    expires_at = job.expires_at or (due + job.expires_in if job.expires_in else None)
    status = JobStatus.SCHEDULED if due > now else JobStatus.PENDING
    columns = (
        reserved.epoch,
        job.tenant_id,
        now,
        due,
        expires_at,
        status.value,
        job.max_attempts,
        job.priority,
        priority_worth,
        job.payload_version,
        job.job_name,
        job.queue,
        job.group_key,
        job.meta,
    )
    # Strings stay as they are: str() of an enum member would be its name.
    texts = (value if isinstance(value, str | None) else str(value) for value in columns)
    return "\t".join(r"\N" if text is None else _escaped(text) for text in texts)


def _escaped(text: str) -> str:
    """Return a value in COPY's text format.

    See https://www.postgresql.org/docs/current/sql-copy.html#SQL-COPY-FILE-FORMATS
    """
    text = text.replace("\\", "\\\\")
    return text.replace("\t", "\\t").replace("\n", "\\n").replace("\r", "\\r")
