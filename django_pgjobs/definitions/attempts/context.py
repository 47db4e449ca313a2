"""Job context: a handler's view of its attempt, with progress and cancellation."""

from __future__ import annotations

import json
import threading
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Any

from asgiref.sync import sync_to_async

from ...conf import get_settings
from ...shards import on_shard
from ...store.gates.dependencies import EndedParent
from ..arguments.payloads import decode_value
from ..schedules.slots import ScheduledSlot, slot_of
from .cursors import cursor_of, move_cursor
from .logs import AttemptLog
from .parents import parents_of
from .progress import Progress


@dataclass(slots=True, kw_only=True, weakref_slot=True)
class JobContext:
    """One attempt, as its handler sees it.

    Pass ``(id, claims)`` to outside systems: ``id`` as their idempotency key, ``claims`` as
    a fence that grows with each attempt, so that they can refuse an older one.

    Attributes:
        id: of the job.
        name: of the job's definition.
        queue: where it was claimed.
        priority: higher is claimed earlier.
        tenant_id: 0 for none.
        attempt: from 1; not counted are attempts that were given back.
        max_attempts: the job is dead when this many have failed.
        claims: every claim ever made of this job.
        payload_version: of the arguments, as they were enqueued.
        worker_id: of the worker that runs it.
        arguments: of the handler, by name; empty before they are decoded. Middleware may change
            them.
    """

    id: int
    name: str
    queue: str = "default"
    priority: int = 0
    tenant_id: int = 0
    attempt: int = 1
    max_attempts: int = 1
    claims: int = 1
    payload_version: int = 1
    worker_id: str = ""
    # Left out of repr(), so that logs never show it.
    arguments: dict[str, Any] = field(default_factory=dict, repr=False)
    _fence_token: int = 0
    _shard: str | None = None
    _meta: str | None = field(default=None, repr=False)
    _deadline: float | None = None
    _is_cancelled: bool = False
    # One event for all attempts of a worker.
    _stopping: threading.Event | None = None
    _progress: Progress | None = None
    _final_error: BaseException | None = field(default=None, repr=False)
    #: What the handler has logged; None for nothing. For the worker.
    log: AttemptLog | None = field(default=None, repr=False)

    def __hash__(self) -> int:
        # These never change. Two attempts are never equal: their fencing tokens differ.
        return hash((self.id, self._fence_token))

    def progress(self, current: float, total: float | None = None, message: str = "") -> None:
        """Report the handler's progress, as often as you like: see the how-to on progress.

        Within a second or two it is stored with the job, for people to see. A job declared with
        ``progress_timeout`` keeps its lease only while ``current`` changes.

        Args:
            current: amount of work done, in any unit.
            total: amount of work in all, or None if that is not known.
            message: a few words; cut at 200 characters.

        Raises:
            TypeError: a value is of the wrong type.
            ValueError: a number is not finite, or beyond 10^15.
        """
        if self._progress is None:
            self._progress = Progress()
        self._progress.update(current, total, message)

    @property
    def database(self) -> str:
        """Alias of the database that has the job: its shard, or ``PGJOBS["DATABASE"]``."""
        return self._shard or get_settings().database

    @property
    def cursor(self) -> Any:
        """How far the job has come: what ``save_cursor`` has committed last, in any attempt.

        None before that. Read from the database each time. See the how-to on long imports.

        Raises:
            LeaseLost: the attempt has lost the job: another one runs it, or has run it.
        """
        with on_shard(self.database):
            return cursor_of(self.id, self._fence_token)

    def save_cursor(self, value: Any) -> None:
        """Save how far the job has come, in the transaction that is open on its ``database``.

        So what a step does in that database and the cursor behind it commit together.

        Args:
            value: what an argument of a job can be.

        Raises:
            LeaseLost: the attempt has lost the job. Let it pass, so that the step is rolled back.
            InvalidPayload: the value cannot be stored.
        """
        with on_shard(self.database):
            move_cursor(self.id, self._fence_token, value)

    async def acursor(self) -> Any:
        """Return the cursor to async code."""
        return await sync_to_async(lambda: self.cursor, thread_sensitive=True)()

    async def asave_cursor(self, value: Any) -> None:
        """Save the cursor from async code, which has no transaction: it is committed at once."""
        await sync_to_async(self.save_cursor, thread_sensitive=True)(value)

    @property
    def slot(self) -> ScheduledSlot | None:
        """The slot for which a schedule enqueued the job; None for any other job."""
        return slot_of(self._meta)

    @property
    def batch(self) -> int | None:
        """The batch of which the job is a member, for ``using(batch=context.batch)``."""
        if self._meta is None or '"batch"' not in self._meta:
            return None
        batch: int | None = json.loads(self._meta).get("batch")
        return batch

    @property
    def parents(self) -> list[EndedParent]:
        """The jobs that this one has waited for, and what they returned, in the order of ids.

        Of a batch, every member. Read from the history each time.

        Raises:
            LookupError: one of them is in the history no more.
        """
        with on_shard(self.database):
            return parents_of(self.id)

    async def aparents(self) -> list[EndedParent]:
        """Return the parents to async code."""
        return await sync_to_async(lambda: self.parents, thread_sensitive=True)()

    @property
    def is_cancelled(self) -> bool:
        """True when the job's cancellation was requested, or its lease was lost.

        The handler should then clean up and return; its result is not kept.
        """
        return self._is_cancelled

    @property
    def is_stopping(self) -> bool:
        """True when the worker stops; the job may finish until the shutdown timeout."""
        return self._stopping is not None and self._stopping.is_set()

    @property
    def time_left(self) -> timedelta | None:
        """Time until the job's timeout, negative when it has passed; None without one."""
        if self._deadline is None:
            return None
        return timedelta(seconds=self._deadline - monotonic())

    @property
    def meta(self) -> dict[str, Any]:
        """Data that was enqueued beside the arguments, by ``using(meta=…)`` or a processor."""
        if self._meta is None or '"data"' not in self._meta:
            return {}
        data: dict[str, Any] = decode_value(self._meta).get("data", {})
        return data

    @property
    def claimed_meta(self) -> dict[str, Any]:
        """All that was claimed with the job beside its arguments. For the worker."""
        return {} if self._meta is None else json.loads(self._meta)

    def begin(self, timeout: timedelta | None, progress_timeout: timedelta | None = None) -> None:
        """Start the timeouts. For the worker."""
        if timeout is not None:
            self._deadline = monotonic() + timeout.total_seconds()
        if progress_timeout is not None:
            self._progress = Progress(progress_timeout.total_seconds())

    @property
    def last_progress(self) -> Progress | None:
        """The progress that the handler has reported. For the worker."""
        return self._progress

    def is_final(self, error: BaseException) -> bool:
        """Return whether no further attempt may follow ``error``. For the worker."""
        return error is self._final_error

    def make_final(self, error: BaseException) -> None:
        """Let no further attempt follow ``error``, whatever its class. For the worker."""
        self._final_error = error

    def cancel(self) -> None:
        """Set ``is_cancelled``, for the handler to see. For the worker."""
        self._is_cancelled = True


_running: ContextVar[JobContext | None] = ContextVar("pgjobs_running_job", default=None)


def set_running_job(context: JobContext) -> None:
    """Set the job that queries and log lines are attributed to.

    Those of this thread or task, and of what it starts with a copy of its context, such as
    ``asyncio.to_thread``.
    """
    _running.set(context)


def running_job() -> JobContext | None:
    """Return the job that runs in this thread or task, if one does."""
    return _running.get()
