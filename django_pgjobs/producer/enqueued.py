"""Handles of what was enqueued: one job, or a batch of them.

A handle is an id and reads nothing until it is asked, so that an enqueue costs no more for it.
"""

from __future__ import annotations

import re
import time
from asyncio import sleep
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, Literal, TypeAlias

from asgiref.sync import sync_to_async
from django.db import connections
from django.db.transaction import TransactionManagementError

from ..conf import get_settings
from ..definitions.arguments.payloads import decode_stored
from ..definitions.attempts.progress import JobProgress, progress_of
from ..exceptions import JobNotFound
from ..shards import ask_for, on_shard_of
from ..states import FINAL, JobStatus
from ..store.enqueue import NewJob
from ..store.execute import JobId
from ..store.gates.dependencies import BatchProgress, count_batch

#: Seconds between two looks of ``wait``: at first, the growth, and at most.
_FIRST_PAUSE: Final = 0.02
_GROWTH: Final = 1.5
_LONGEST_PAUSE: Final = 1.0

Outcome: TypeAlias = Literal["created", "found", "replaced", "added"]


@dataclass(frozen=True, slots=True)
class JobState:
    """A job as it was when it was read."""

    name: str
    tenant_id: int
    status: JobStatus
    progress: JobProgress | None
    result: Any
    error: str | None
    database: str


class _StateCache:
    """Slots that are not fields, so that ``asdict`` and ``astuple`` omit them."""

    __slots__ = ("_outcome", "_state")

    _outcome: Outcome
    _state: JobState

    def _remember(self, state: JobState) -> None:
        self._state = state

    def _note(self, outcome: Outcome) -> None:
        self._outcome = outcome


# Not frozen: that would make each enqueue slower.
@dataclass(slots=True, unsafe_hash=True)
class EnqueuedJob(_StateCache):
    """Handle of a job that was enqueued, or that holds the idempotency key.

    Its status, progress, result and error are read from the database when the first of them is
    asked for, and kept until ``refresh``.

    Attributes:
        id: of the job. Keep it to ask for the job later, with ``get_job``.
        name: of its definition.
        created: False when the job was there before: it had the idempotency key, or ``get_job``
            has found it.
    """

    id: JobId
    name: str
    created: bool

    @property
    def outcome(self) -> Outcome:
        """What the enqueue did.

        ``"created"``: it wrote this job. ``"found"``: this job had the key and was left unchanged.
        ``"replaced"``: this job got the new arguments. ``"added"``: the job to be replaced had
        already started, so this one was written in addition.
        """
        return getattr(self, "_outcome", "created" if self.created else "found")

    @property
    def status(self) -> JobStatus:
        """Its status, such as ``pending`` or ``completed``.

        Raises:
            JobNotFound: as for ``refresh``.
        """
        return self._read().status

    @property
    def tenant_id(self) -> int:
        """Whose job it is; 0 for none."""
        return self._read().tenant_id

    @property
    def is_finished(self) -> bool:
        """True when it is completed, dead or cancelled. A redrive brings back the latter two."""
        return self._read().status in FINAL

    @property
    def progress(self) -> JobProgress | None:
        """What its handler has reported last by ``context.progress()``; None unless it runs."""
        return self._read().progress

    @property
    def result(self) -> Any:
        """What its handler has returned; None unless the job is completed."""
        return self._read().result

    @property
    def error(self) -> str | None:
        """The message of its last error; None when it is completed or nothing went wrong."""
        return self._read().error

    def refresh(self) -> None:
        """Read the job anew.

        Raises:
            JobNotFound: the transaction that enqueued it was rolled back, or is still open on
                another connection; or the job ended so long ago that its history was dropped.
        """
        self._remember(_read_state(self.id))

    async def arefresh(self) -> None:
        """Read the job anew, from async code. Then its attributes can be used there."""
        await sync_to_async(self.refresh, thread_sensitive=True)()

    def wait(self, timeout: timedelta | float) -> bool:
        """Wait until the job is finished, and return whether it is.

        It looks at the job's row, first every few milliseconds and then once a second.

        Args:
            timeout: how long at most, in seconds or as a timedelta.

        Raises:
            TransactionManagementError: a transaction is open, so the job could not begin or its
                end could not be awaited.
            JobNotFound: as for ``refresh``.
        """
        for pause in _pauses(timeout):
            if self._has_ended():
                return True
            time.sleep(pause)
        return self._has_ended()

    async def async_wait(self, timeout: timedelta | float) -> bool:
        """Wait as ``wait`` does, without blocking the event loop."""
        has_ended = sync_to_async(self._has_ended, thread_sensitive=True)
        for pause in _pauses(timeout):
            if await has_ended():
                return True
            await sleep(pause)
        return await has_ended()

    def _read(self) -> JobState:
        if getattr(self, "_state", None) is None:
            self.refresh()
        return self._state

    def _has_ended(self) -> bool:
        self.refresh()
        if not self.is_finished and not connections[self._read().database].get_autocommit():
            raise TransactionManagementError(
                f"Job {self.id} was waited for in a transaction. What a transaction enqueues "
                "begins when it commits, so this could wait in vain: wait after it. In a test, "
                "call run_jobs() first."
            )
        return self.is_finished


def handle_of(job_id: JobId, job: NewJob, outcome: Outcome) -> EnqueuedJob:
    """Return the handle that an enqueue of ``job`` returns."""
    handle = EnqueuedJob(job_id, job.job_name, created=outcome in {"created", "added"})
    handle._note(outcome)
    return handle


def get_job(job_id: int | str) -> EnqueuedJob:
    """Return the handle of a job by its id, unfinished or finished.

    The id may be text, as that of a task's result is.

    Raises:
        JobNotFound: there is none, or its history was dropped.
    """
    try:
        job_id = int(job_id)
    except (TypeError, ValueError):
        raise JobNotFound(f"There is no job {job_id!r}: ids are numbers.", job_id=0) from None
    state = _read_state(job_id)
    job = EnqueuedJob(JobId(job_id), state.name, created=False)
    job._remember(state)
    return job


async def aget_job(job_id: int | str) -> EnqueuedJob:
    """Return the handle of a job to async code."""
    return await sync_to_async(get_job, thread_sensitive=True)(job_id)


@dataclass(frozen=True, slots=True)
class Batch:
    """Jobs that others can wait for together.

    Keep its id to ask for its progress later: ``Batch(id).progress()``.

    Attributes:
        id: of the batch.
    """

    id: int

    def progress(self) -> BatchProgress:
        """Return how many of its jobs are unfinished, and how the others have ended.

        Counted are those in the history, so after its retention none is left.
        """
        # From an address, perhaps: the server would abort the caller's transaction.
        if not re.fullmatch("[0-9]{1,19}", str(self.id)) or int(self.id) >= 2**63:
            return BatchProgress(0, 0, 0, 0)
        with on_shard_of(self.id):
            return count_batch(connections[get_settings().database], self.id)

    async def aprogress(self) -> BatchProgress:
        """Return its progress to async code."""
        return await sync_to_async(self.progress, thread_sensitive=True)()


def _read_state(job_id: int) -> JobState:
    state = ask_for(job_id, lambda: _find_state(job_id))
    if state is None:
        raise JobNotFound(
            f"There is no job {job_id}. Either the transaction that enqueued it was rolled back "
            "or is still open, or it ended longer ago than PGJOBS['HISTORY_RETENTION'].",
            job_id=job_id,
        )
    return state


def _find_state(job_id: int) -> JobState | None:
    # There are no models yet when this module is imported.
    from ..models.jobs import find_error, find_job  # noqa: PLC0415

    job = find_job(job_id, without=("payload", "meta"))
    if job is None:
        return None
    return JobState(
        name=job.job_name,
        tenant_id=job.tenant_id,
        status=JobStatus(job.status),
        progress=progress_of(getattr(job, "progress", None)),
        result=decode_stored(getattr(job, "result", None)),
        error=find_error(job),
        database=get_settings().database,
    )


def _pauses(timeout: timedelta | float) -> Iterator[float]:
    """Yield growing pauses, in seconds, until the timeout is over."""
    seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
    deadline = time.monotonic() + seconds
    pause = _FIRST_PAUSE
    while (left := deadline - time.monotonic()) > 0:
        yield min(pause, left)
        pause = min(pause * _GROWTH, _LONGEST_PAUSE)
