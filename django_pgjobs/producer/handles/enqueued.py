"""Handles for enqueued jobs and batches.

A handle holds an id and reads the database lazily, so returning one costs an enqueue nothing.
"""

from __future__ import annotations

import time
from asyncio import sleep
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Generic, Literal, TypeAlias, cast
from uuid import UUID

from asgiref.sync import sync_to_async
from django.apps import apps
from django.db import connections

from ...adapters.task_objects import TaskResult, is_task_result
from ...adapters.type_variables import TypeVar
from ...conf import get_settings
from ...definitions.tenancy.keys import resolve_tenant_key
from ...exceptions import JobNotFound
from ...handler.progress import JobProgress
from ...handler.results import raise_if_misfit
from ...parsing import Duration, ParseError, parse_id, short_repr
from ...parsing.tenants import TenantKey
from ...shards import on_shard_of
from ...states import FINAL, JobStatus
from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.gates.batches import count_batch
from ...store.gates.dependencies import BatchProgress
from ..guards.mistakes import sync_only
from ..web_requests import note_unfinished
from .following import BaseEnqueuedJob
from .job_records import decode_arguments, read_record, uid_of
from .job_states import JobState, decode_result, read_state, read_states, try_decode_result
from .messages import send_message
from .polling import check_may_wait, deadline_after
from .step_states import StepState, read_step_states

if TYPE_CHECKING:
    from ...models.jobs import BaseJob
    from ...operations import Actor

T_co = TypeVar("T_co", covariant=True, default=Any)

#: The polling interval of ``wait``, in seconds: its start, growth factor and maximum.
_FIRST_PAUSE: Final = 0.02
_GROWTH: Final = 1.5
_LONGEST_PAUSE: Final = 1.0

Outcome: TypeAlias = Literal["created", "found", "replaced", "added", "missing"]


class _StateCache:
    """The private attributes of a handle. They aren't fields, so ``asdict`` omits them."""

    __slots__ = ("_outcome", "_record", "_state")

    _outcome: Outcome
    _record: BaseJob | None
    _state: JobState

    def __getstate__(self) -> object:
        # A cache must not get the arguments.
        attributes, slots = cast(Any, super().__getstate__())
        return attributes, {name: value for name, value in slots.items() if name != "_record"}

    def _remember(self, state: JobState) -> None:
        self._state = state

    def _remember_record(self, record: BaseJob | None) -> None:
        self._record = record

    def _invalidate(self) -> None:
        self._record = None
        if hasattr(self, "_state"):
            del self._state

    def _note(self, outcome: Outcome) -> None:
        self._outcome = outcome


# Not frozen: that would make each enqueue slower.
@dataclass(slots=True, unsafe_hash=True)
class EnqueuedJob(_StateCache, BaseEnqueuedJob, Generic[T_co]):
    """A handle for a job, as an enqueue or ``get_job`` returns it.

    The status, progress, result and error are read from the database on first access, and cached
    until ``refresh``. So are ``arguments``, ``attempt``, ``uid`` and ``created_at``, in a query of
    their own that needs the privilege to read arguments, and ``sync_to_async`` in async code.

    Attributes:
        id: pass it to ``get_job`` to get a handle later.
        name: the job's declared name.
        created: False if the job already existed: it held the key, or ``get_job`` found it.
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
        ``"missing"``: ``if_missing="skip"`` found no job, so nothing was written, and ``id`` is 0.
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
        """The id of the job's tenant, or 0 if it has none. For a UUID, it is a hash."""
        return self._read().tenant_id

    @property
    def tenant(self) -> TenantKey | None:
        """The tenant's id, UUID or primary key, as it was passed. None if there is no tenant.

        Raises:
            TenantKeyUnknown: Only the hash of the key is known.
        """
        state = self._read()
        return resolve_tenant_key(state.tenant_id, state.tenant_key)

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments by name, decrypted and after ``upcast``. Defaults are left out.

        Raises:
            UndecodablePayload: they were erased, or ``upcast`` has failed.
            EncryptionKeyMissing: as for ``result``.
        """
        return decode_arguments(self._read_record())

    @property
    def attempt(self) -> int:
        """The number of its latest attempt, or 0 before the first."""
        return self._read_record().attempt

    @property
    def uid(self) -> str:
        """The handler's ``context.uid``."""
        return uid_of(self._read_record())

    @property
    def created_at(self) -> datetime:
        """When it was enqueued."""
        return cast(datetime, self._read_record().created_at)

    @property
    def is_finished(self) -> bool:
        """Whether it is completed, dead or cancelled. The last two can be redriven."""
        return self._read().status in FINAL

    @property
    def progress(self) -> JobProgress | None:
        """The latest report from ``context.progress()``, or None unless the job is running."""
        return self._read_details().progress

    @property
    def result(self) -> T_co | None:
        """The handler's return value, or None unless the job is completed.

        Raises:
            ResultNotStored: it could not be stored or rebuilt.
            EncryptionKeyMissing: it is encrypted with a key that this process doesn't have.
        """
        state = decode_result(self.id, self._read_details())
        self._remember(state)
        return cast("T_co | None", raise_if_misfit(self.id, state.result))

    @property
    def error(self) -> str | None:
        """The message of the last error, or None if the job completed or has had no error."""
        return self._read_details().error

    @sync_only("arefresh")
    def refresh(self) -> None:
        """Reload the job from the database.

        Raises:
            JobNotFound: the transaction that enqueued it was rolled back, or is still open on
                another connection; or the job's history is past its retention.
        """
        self._remember(read_state(self.id))
        self._remember_record(None)

    async def arefresh(self) -> None:
        """Reload the job from async code, so that its attributes can be read there."""
        await sync_to_async(self.refresh, thread_sensitive=True)()
        await self._aload_result()

    @sync_only("asteps")
    def steps(self) -> dict[str, StepState]:
        """Read a workflow's steps and waits by name, in the order in which it reached them."""
        return {step.name: step for step in read_step_states(self.id)}

    @sync_only("acurrent_wait")
    def current_wait(self) -> StepState | None:
        """Read the wait that a workflow is suspended at, if any; of several, the first."""
        return next(iter(read_step_states(self.id, status="waiting")), None)

    async def asteps(self) -> dict[str, StepState]:
        """Call ``steps`` from async code."""
        return await sync_to_async(self.steps)()

    async def acurrent_wait(self) -> StepState | None:
        """Call ``current_wait`` from async code."""
        return await sync_to_async(self.current_wait)()

    @sync_only("async_wait")
    def wait(self, timeout: Duration) -> bool:
        """Wait until the job is finished, and return whether it is.

        It polls the job's row, at first after 20 milliseconds and later once a second.

        Args:
            timeout: seconds, a timedelta, or text such as ``"5 min"``.

        Raises:
            TransactionManagementError: a transaction is open, so the wait might never end.
            JobNotFound: as for ``refresh``.
        """
        for pause in _pauses(timeout):
            if self._poll():
                return True
            time.sleep(pause)
        return self._poll()

    async def async_wait(self, timeout: Duration) -> bool:
        """Wait as ``wait`` does, without blocking the event loop."""
        for pause in _pauses(timeout):
            if await self._apoll():
                return True
            await sleep(pause)
        return await self._apoll()

    @sync_only("acancel")
    def cancel(self, *, reason: str = "", user: Actor = None, children: bool = False) -> bool:
        """Cancel the job, or ask it to stop if it is running. See ``operations.cancel``.

        With ``children``, also cancel the jobs that a workflow has enqueued, or commits later.

        Returns:
            False if nothing changed, usually because the job had already finished.
        """
        self._invalidate()
        result = _operations().cancel(self.id, reason=reason, user=user, children=children)
        return bool(result.cancelled or result.requested)

    @sync_only("aredrive")
    def redrive(self, *, reason: str = "", user: Actor = None) -> bool:
        """Retry a dead or cancelled job. See ``operations.redrive``.

        Returns:
            False if it is neither dead nor cancelled, was erased, another job holds its key, or
            its dependencies are still not met.
        """
        self._invalidate()
        return bool(_operations().redrive(self.id, reason=reason, user=user).redriven)

    @sync_only("asend")
    def send(
        self,
        name: str,
        value: Any = None,
        *,
        key: str | int | UUID | None = None,
        even_if_dead: bool = False,
    ) -> bool:
        """Send a message for the handler's ``context.receive(name)``, now or later.

        It commits with the current transaction on the job's database.

        Args:
            value: any value that is valid as a job argument.
            key: tells apart messages with one name, such as the id of a webhook's event.
            even_if_dead: also leave it for a dead job, which gets it after a redrive. The health
                check reports such a job.

        Returns:
            False if the job is finished, already has a message with this name and key, or its
            wait for it has timed out. Otherwise the message is stored for ``receive``.

        Raises:
            InvalidPayload: the name or the key is invalid, or the value can't be stored.
            EnqueueError: a transaction is open, but not on the job's shard; or the job has too
                many unread messages.
        """
        self._invalidate()
        return send_message(self.id, name, value, key, even_if_dead=even_if_dead)

    async def asend(
        self,
        name: str,
        value: Any = None,
        *,
        key: str | int | UUID | None = None,
        even_if_dead: bool = False,
    ) -> bool:
        """Call ``send`` from async code."""
        return await sync_to_async(self.send)(name, value, key=key, even_if_dead=even_if_dead)

    async def acancel(
        self, *, reason: str = "", user: Actor = None, children: bool = False
    ) -> bool:
        """Call ``cancel`` from async code."""
        return await sync_to_async(self.cancel)(reason=reason, user=user, children=children)

    async def aredrive(self, *, reason: str = "", user: Actor = None) -> bool:
        """Call ``redrive`` from async code."""
        return await sync_to_async(self.redrive)(reason=reason, user=user)

    def _read(self) -> JobState:
        if getattr(self, "_state", None) is None:
            self.refresh()
        return self._state

    def _read_record(self) -> BaseJob:
        record = getattr(self, "_record", None) or read_record(self.id)
        self._remember_record(record)
        return record

    def _read_details(self) -> JobState:
        if not self._read().has_details:
            # The role lacked the privileges to read the progress, result and error. Try anyway, so
            # that the caller gets the database's error, unless they were granted meanwhile.
            self._remember(read_state(self.id, needs_details=True))
        return self._state

    def _poll(self) -> bool:
        self.refresh()
        if not self.is_finished:
            check_may_wait(self.id, self._read().database)
        return self.is_finished

    async def _apoll(self) -> bool:
        is_finished = await sync_to_async(self._poll, thread_sensitive=True)()
        await self._aload_result()
        return is_finished

    async def _aload_result(self) -> None:
        """Rebuild the result now, because reading the attribute would block the event loop."""
        state = getattr(self, "_state", None)
        # ``unreadable`` holds a result that hasn't been decoded yet.
        if state is not None and state.unreadable:
            self._remember(await sync_to_async(try_decode_result)(self.id, state))


def build_handle(job_id: JobId, job: NewJob, outcome: Outcome) -> EnqueuedJob:
    """Return the handle that an enqueue of ``job`` returns."""
    handle = EnqueuedJob(job_id, job.job_name, created=outcome in {"created", "added"})
    handle._note(outcome)
    return handle


def unwrap_job_id(job: object) -> Any:
    """Return the id of a handle or similar object, for ``parse_id``. Pass other values on."""
    return job if is_task_result(job) else getattr(job, "id", job)


@sync_only("aget_job")
def get_job(job_id: int | str | TaskResult) -> EnqueuedJob:
    """Return a handle for a job, finished or not, by its id or a task's result.

    Raises:
        JobNotFound: there is no such job, or its history is past its retention.
    """
    number = _parse_job_id(job_id)
    return _handle_with_state(number, read_state(number))


async def aget_job(job_id: int | str | TaskResult) -> EnqueuedJob:
    """Call ``get_job`` from async code."""
    job = await sync_to_async(get_job, thread_sensitive=True)(job_id)
    await job._aload_result()  # noqa: SLF001
    return job


@sync_only("aget_jobs")
def get_jobs(job_ids: Iterable[int | str | TaskResult | None]) -> dict[int, EnqueuedJob]:
    """Return the handles of many jobs by id, in the given order, with a few queries in all.

    An id for which ``get_job`` would raise JobNotFound is left out.

    Raises:
        TypeError: ``job_ids`` is a single id.
        ShardUnavailable: one of the jobs may be on an unreachable shard.
    """
    if isinstance(job_ids, str | bytes | int):
        raise TypeError(f"get_jobs() takes a list of ids, not {short_repr(job_ids)}.")
    ids = []
    for job_id in job_ids:
        with suppress(JobNotFound, ParseError):
            ids.append(parse_id(_parse_job_id(job_id)))
    states = read_states(ids)
    return {
        job_id: _handle_with_state(job_id, states[job_id]) for job_id in ids if job_id in states
    }


async def aget_jobs(job_ids: Iterable[int | str | TaskResult | None]) -> dict[int, EnqueuedJob]:
    """Call ``get_jobs`` from async code."""
    jobs = await sync_to_async(get_jobs, thread_sensitive=True)(job_ids)
    for job in jobs.values():
        await job._aload_result()  # noqa: SLF001
    return jobs


def _parse_job_id(job_id: Any) -> int:
    if is_task_result(job_id):
        try:
            return parse_id(job_id)
        except ParseError as error:
            raise JobNotFound(str(error), job_id=0) from None
    try:
        return parse_id(job_id) if isinstance(job_id, str | bool) else int(job_id)
    except (TypeError, ValueError, OverflowError):
        message = f"There is no job {short_repr(job_id)}: ids are positive whole numbers."
        raise JobNotFound(message, job_id=0) from None


def _handle_with_state(job_id: int, state: JobState) -> EnqueuedJob:
    job = EnqueuedJob(JobId(job_id), state.name, created=False)
    job._remember(state)
    return job


@dataclass(frozen=True, slots=True)
class Batch:
    """A handle for a batch: jobs that other jobs can wait for together.

    Keep its ``id`` to read its progress later, with ``Batch(id).progress()``.
    """

    id: int

    @sync_only("aprogress")
    def progress(self) -> BatchProgress:
        """Count its jobs by outcome. Finished jobs count only while they are in the history."""
        try:
            batch_id = parse_id(self.id)
        except ParseError:
            # The id may come from a URL, and a database error would abort the transaction.
            return BatchProgress(unfinished=0, completed=0, dead=0, cancelled=0)
        with on_shard_of(batch_id):
            counts = count_batch(connections[get_settings().database], batch_id)
        if counts.unfinished:
            note_unfinished(batch_id)
        return counts

    async def aprogress(self) -> BatchProgress:
        """Call ``progress`` from async code."""
        return await sync_to_async(self.progress, thread_sensitive=True)()

    @sync_only("acancel")
    def cancel(self, *, reason: str = "", user: Actor = None, children: bool = False) -> bool:
        """Cancel its unfinished jobs, and those that are added later. See ``operations.cancel``.

        Returns:
            False if no job was cancelled or asked to stop, usually because all had finished.
        """
        result = _operations().cancel(self, reason=reason, user=user, children=children)
        return bool(result.cancelled or result.requested)

    async def acancel(
        self, *, reason: str = "", user: Actor = None, children: bool = False
    ) -> bool:
        """Call ``cancel`` from async code."""
        return await sync_to_async(self.cancel)(reason=reason, user=user, children=children)


def _pauses(timeout: Duration) -> Iterator[float]:
    """Yield growing pauses, in seconds, until the timeout is over."""
    deadline = deadline_after(timeout)
    pause = _FIRST_PAUSE
    while (remaining := deadline - time.monotonic()) > 0:
        yield min(pause, remaining)
        pause = min(pause * _GROWTH, _LONGEST_PAUSE)


def _operations() -> Any:
    """Return the operator actions. They enqueue jobs, so this layer can't import them."""
    config: Any = apps.get_app_config("django_pgjobs")
    return config.operations
