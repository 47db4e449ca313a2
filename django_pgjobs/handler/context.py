"""The job context: what a handler can see and do during its attempt.

The public members of ``JobContext`` are for handlers and middleware. It inherits ``step`` and the
waits from steps/methods.py. Its private fields are the attempt's state, which it shares with the
worker and the steps. What only they may do with a context is in the functions below the class, so
that it doesn't become part of the API.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from enum import IntEnum, auto
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from asgiref.sync import sync_to_async

from ..arguments.payloads import decode_stored
from ..conf import get_settings
from ..definitions.schedules import slots
from ..definitions.tenancy.keys import read_stored_tenant_key, resolve_tenant_key
from ..exceptions import StepError
from ..parsing.tenants import TenantKey
from ..schema.job_meta import BATCH, DATA, PREDECESSOR, parse_meta, read_meta, read_meta_entry
from ..shards import on_shard
from ..utils.job_variable import job_variable
from . import cursors, encryption, persistence, results
from . import output as outputs
from . import progress as reports
from .logs import AttemptLog
from .queued_mail import QueuedMail, forget_mail
from .reruns import RerunState
from .steps import journal, values
from .steps.methods import BaseJobContext
from .timeouts import NO_EXTENSION, TimeoutExtension, uninterruptible
from .uids import derive_uid

if TYPE_CHECKING:
    from ..definitions.schedules.slots import ScheduledSlot
    from ..store.gates.dependencies import EndedParent


class StopReason(IntEnum):
    """Why a handler should stop. A higher value replaces a lower one, but not the reverse."""

    NONE = 0
    CANCELLED = auto()
    #: The database has been unreachable for a whole lease, which may have expired.
    ISOLATED = auto()
    LEASE_LOST = auto()
    FORCE_STOP = auto()


@dataclass(slots=True, kw_only=True, weakref_slot=True)
class JobContext(BaseJobContext):
    """The current attempt of a job, as passed to its handler.

    When you call an external system, use ``uid`` as the idempotency key. Pass ``claims`` as a
    fencing token: it grows with each attempt, so the system can reject an older one.

    Attributes:
        id: The job's id. After a failover or a restore that loses the job, another may get it.
        name: The job's registered name.
        queue: The queue that the job was claimed from.
        priority: Jobs with a higher priority are claimed first.
        tenant_id: The id of the job's tenant, or 0 if it has none. For a UUID, it is a hash.
        attempt: The attempt number, starting at 1. Snoozed and requeued attempts don't count.
            Each finished step sets it back to 1.
        max_attempts: The job is dead after this many failed attempts.
        claims: How often the job has been claimed, including attempts that didn't count.
        payload_version: The version that the arguments were enqueued with.
        worker_id: The worker that is running the job.
        arguments: The handler's arguments by name. Empty until they are decoded. Middleware may
            change them.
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

    # What the worker knows from the claim.
    _fence_token: int = 0
    # The time of the enqueue, in microseconds since 1970.
    _created_us: int = 0
    _shard: str | None = None
    # The name of the job's circuit breaker, if that has a separate state for each key.
    _breaker: str | None = field(default=None, repr=False)
    # The job's meta as JSON text. Besides the project's data, it has entries of our own.
    _meta: str | None = field(default=None, repr=False)
    # What the attempt remembers in case the handler enqueues its own unique key. See reruns.py.
    _reruns: RerunState = field(default_factory=RerunState, repr=False, compare=False)

    # The timeout, twice, in seconds on the monotonic clock. _deadline is only for ``time_left``.
    # _expires_at decides whether the handler has timed out. It counts from the call of the
    # handler, and ignores a test's frozen clock.
    _deadline: float | None = None
    _expires_at: float | None = field(default=None, repr=False)
    # The time that the handler's progress has added to both.
    _timeout_extension: TimeoutExtension = field(default=NO_EXTENSION, repr=False, compare=False)
    # The handler has timed out, or the worker has interrupted or abandoned it.
    _is_cut_short: bool = field(default=False, repr=False)

    # The job is a scheduled command that has a child process to itself.
    _owns_process: bool = field(default=False, repr=False)
    # The handler has called keep_partial_work(), so its outcome counts despite a timeout.
    _keeps_partial_work: bool = field(default=False, repr=False)
    # The payload, if it has encrypted arguments.
    _encrypted_payload: str | None = field(default=None, repr=False)
    # This attempt has saved a cursor or finished a step.
    _has_saved_progress: bool = field(default=False, repr=False)
    # The mail that a retry must not queue again. Read it with queued_mail().
    _queued_mail: QueuedMail | None = field(default=None, repr=False, compare=False)
    # The handler has enqueued a job that supersedes this one.
    _has_replaced_itself: bool = field(default=False, repr=False)
    # The handler has returned or raised.
    _has_ended: bool = field(default=False, repr=False, compare=False)

    # Why the handler should stop. The worker reads this instead of is_cancelled, which also sets
    # _has_seen_stop.
    _stop_reason: StopReason = StopReason.NONE
    # The handler has read is_cancelled, and found it to be true.
    _has_seen_stop: bool = field(default=False, repr=False, compare=False)
    # Set when the worker begins to shut down. All its attempts share this event.
    _stopping: threading.Event | None = None

    # The latest progress report, which the heartbeat stores.
    _progress: reports.Progress | None = None
    # The part of the worker that stores live output. _output passes this attempt's text to it.
    _sink: outputs.OutputSink | None = field(default=None, repr=False)
    # In tests, run_jobs() has no heartbeat thread, so it sets this function to do that work.
    # It is called whenever the handler reports progress or reads is_cancelled.
    _relay: Callable[[], None] | None = field(default=None, repr=False, compare=False)
    _output: outputs.Output | None = field(default=None, repr=False)
    # The job isn't retried if its attempt ends with this very exception.
    _final_error: BaseException | None = field(default=None, repr=False)

    # The *journal* tracks the job's steps. It is created on first use, because a job with a
    # journal counts as a workflow.
    _journal: journal.Journal | None = field(default=None, repr=False)
    # Tests set this to create a journal with hooks.
    _new_journal: Callable[[JobContext], journal.Journal] | None = field(
        default=None, repr=False, compare=False
    )
    # The id of the thread or the asyncio task that runs the handler. Others are its branches.
    _runner_id: int | None = field(default=None, repr=False, compare=False)
    # Whether the job had steps when it was claimed.
    _has_steps: bool = field(default=False, repr=False)
    # What the handler has passed to skip_unfinished_steps(): no names, or these.
    _skips_all_steps: bool = field(default=False, repr=False)
    _skipped_steps: tuple[str, ...] = field(default=(), repr=False)
    # The handler has returned, and only an unreached step keeps the job from completing.
    _has_unreached_step: bool = field(default=False, repr=False)
    # An error that ends the attempt, even if the handler or the middleware catches it.
    _step_error: StepError | None = field(default=None, repr=False)
    if not TYPE_CHECKING:
        # The handler's log records. Hidden from editors, so read it with captured_log().
        log: AttemptLog | None = field(default=None, repr=False)

    def __hash__(self) -> int:
        # These never change. Two attempts are never equal: their fencing tokens differ.
        return hash((self.id, self._fence_token))

    def __dir__(self) -> list[str]:
        return [name for name in object.__dir__(self) if name not in _HIDDEN]

    def _open_journal(self) -> journal.Journal:
        if self._journal is None:
            new_journal = self._new_journal or journal.Journal
            self._journal = new_journal(self)
        return self._journal

    def _is_skipped(self, name: str) -> bool:
        """Return whether ``skip_unfinished_steps`` has covered the step with this name."""
        return self._skips_all_steps or name in self._skipped_steps

    def write(self, text: str) -> None:
        """Append text to the job's live output. It never blocks, so async code can call it too.

        Text beyond 1,000,000 characters is dropped. A retry starts the output over, but a workflow
        keeps the text up to its last finished step.

        Raises:
            TypeError: The text is not a string.
        """
        text = text if type(text) is str else reports.evaluate_text(text, "Output")
        self._timeout_extension.note_progress()
        if (section := self._section()) and (output := self._open_output()):
            output.write(section, text)

    def flush(self) -> None:
        """Do nothing: the worker saves output by itself. ``print(flush=True)`` calls this."""

    def discard_output(self) -> None:
        """Delete the text so far, before a fallback writes its own. Readers get ``is_restart``.

        Inside a step, it deletes that step's text. Between steps, it deletes the text since the
        last step, and that of all failed steps. Like ``write``, it never blocks.

        Raises:
            RuntimeError: This attempt has already discarded 10,000,000 characters.
        """
        if (section := self._section()) and (output := self._open_output()):
            output.discard(section)
            if self._journal and not section.in_step:
                for position in list(self._journal.failed_positions):
                    output.discard(outputs.Section(position, in_step=True))

    def _section(self) -> outputs.Section | None:
        if self._journal is None:
            return outputs.START
        return self._journal.section(is_foreign_thread=self._is_foreign_thread())

    def _open_output(self) -> outputs.Output | None:
        return self._output or open_output(self)

    def _is_foreign_thread(self) -> bool:
        """Return whether the calling thread lacks the handler's context variables."""
        return running_job() is None

    def skip_unfinished_steps(self, *names: str) -> None:
        """Declare that the handler may return without reaching steps that it has left unfinished.

        Call it before you end a workflow early on purpose. Otherwise the job is dead if a step
        was interrupted or had failed. New steps may also begin before a skipped one. A step that
        the handler does reach still runs. It never blocks, so async code can call it too.

        Args:
            names: Only these steps, such as one that a deploy has removed. Defaults to all.

        Raises:
            StepError: A name is invalid.
        """
        for name in names:
            if problem := values.name_problem(name):
                raise StepError(problem)
        self._skipped_steps += names
        if not names:
            self._skips_all_steps = True

    def progress(self, current: float, total: float | None = None, message: str = "") -> None:
        """Report the handler's progress. You can call this as often as you like.

        The latest report is stored with the job within a second or two. A job declared with
        ``progress_timeout`` keeps its lease only as long as ``current`` keeps changing.

        Args:
            current: The amount of work done, in any unit.
            total: The total amount of work, or None if unknown.
            message: A short description, truncated to 200 characters.

        Raises:
            TypeError: A value has the wrong type.
            ValueError: A number is not finite, or exceeds 10^15.
        """
        if self._progress is None:
            self._progress = reports.Progress()
        if self._progress.update(current, total, message):
            self._timeout_extension.note_progress()
        if self._relay:
            self._relay()

    @property
    def uid(self) -> str:
        """A UUID that is the same in every attempt of this job, and never belongs to another job.

        Send it to an external system as the idempotency key. If the job makes several calls, add
        a name to each, as in ``f"{context.uid}:refund"``. A redrive, a move and a rename keep it.
        """
        return derive_uid(self.id, self._created_us, self._meta)

    @property
    def tenant(self) -> TenantKey | None:
        """The tenant's id, UUID or primary key, as it was passed. None if there is no tenant.

        Raises:
            TenantKeyUnknown: Only the hash of the key is known.
        """
        return resolve_tenant_key(self.tenant_id, read_stored_tenant_key(self._meta))

    @property
    def database(self) -> str:
        """The alias of the database that stores the job: its shard, or ``PGJOBS["DATABASE"]``."""
        return self._shard or get_settings().database

    @property
    def cursor(self) -> Any:
        """The last value that any attempt committed with ``save_cursor``, or None.

        Each access queries the database.

        Raises:
            LeaseLost: This attempt lost its lease. Another attempt is running or has run the job.
        """
        with on_shard(self.database):
            return persistence.retry_through_outage(
                self, lambda: cursors.load_cursor(self.id, self._fence_token)
            )

    def save_cursor(self, value: Any) -> None:
        """Save a checkpoint from which a later attempt can resume.

        The cursor is written in the current transaction on ``database``, so it commits together
        with your own changes to that database.

        Args:
            value: Any value that is valid as a job argument.

        Raises:
            LeaseLost: This attempt lost its lease. Don't catch it, so that your transaction is
                rolled back.
            InvalidPayload: The value cannot be serialized, or takes more than 1 MB.
        """

        def store() -> None:
            cursors.store_cursor(self.id, self._fence_token, value, encrypts=encrypts_values(self))

        # A retry resumes after the mail so far, so an equal mail that it sends is a new one.
        forget_mail(self)
        with on_shard(self.database):
            persistence.retry_through_outage(self, store)
        self._has_saved_progress = True
        self._timeout_extension.note_progress()

    async def acursor(self) -> Any:
        """Async version of ``cursor``."""
        return await sync_to_async(lambda: self.cursor, thread_sensitive=True)()

    async def asave_cursor(self, value: Any) -> None:
        """Async version of ``save_cursor``. Commits at once: async code has no transaction."""
        await sync_to_async(self.save_cursor, thread_sensitive=True)(value)

    @property
    def slot(self) -> ScheduledSlot | None:
        """The scheduled time for which a cron schedule enqueued the job; None for other jobs."""
        return slots.read_scheduled_slot(self._meta, created_us=self._created_us)

    @property
    def batch(self) -> int | None:
        """The id of the job's batch, or None. Add jobs with ``using(batch=context.batch)``."""
        batch: int | None = read_meta_entry(self._meta, BATCH)
        return batch

    @property
    def parents(self) -> list[EndedParent]:
        """The jobs that this job depended on, with their results, ordered by id.

        A dependency on a batch returns all of its jobs. Each access queries the job history.

        Raises:
            LookupError: One of the jobs was redriven and hasn't finished, or has been deleted.
        """
        with on_shard(self.database):
            return results.load_parents(
                self.id, predecessor=read_meta_entry(self._meta, PREDECESSOR)
            )

    async def aparents(self) -> list[EndedParent]:
        """Async version of ``parents``."""
        return await sync_to_async(lambda: self.parents, thread_sensitive=True)()

    @property
    def is_cancelled(self) -> bool:
        """Whether the job's cancellation was requested, or this attempt lost its lease.

        If so, the handler should clean up and return. Its result is discarded. A step that sees
        this counts as having raised ``Cancel``, so it stores no result.
        """
        if self._relay:
            self._relay()
        if self._stop_reason:
            self._has_seen_stop = True
            if self._journal is not None:
                self._journal.note_cancellation_seen(is_foreign_thread=self._is_foreign_thread())
        return self._has_seen_stop

    @property
    def is_stopping(self) -> bool:
        """Whether the worker is shutting down. The job may run until the shutdown timeout."""
        return self._stopping is not None and self._stopping.is_set()

    @property
    def time_left(self) -> timedelta | None:
        """The time until the job's timeout, negative once it has passed. None if it has none."""
        if self._deadline is None:
            return None
        return timedelta(seconds=self._deadline + self._timeout_extension.seconds - monotonic())

    @property
    def meta(self) -> dict[str, Any]:
        """Metadata attached to the job by ``using(meta=…)`` or by a meta processor."""
        data: dict[str, Any] = decode_stored(read_meta_entry(self._meta, DATA, {}))
        return data


def start_timeouts(
    context: JobContext, timeout: timedelta | None, progress_timeout: timedelta | None = None
) -> None:
    """Start the clocks behind ``time_left`` and the progress timeout."""
    if timeout is not None:
        context._deadline = monotonic() + timeout.total_seconds()
    if progress_timeout is not None:
        context._progress = reports.Progress(progress_timeout.total_seconds())


def mark_cancelled(context: JobContext) -> None:
    """Set ``is_cancelled``. This only tells the handler; it doesn't cancel the job."""
    tell_to_stop(context, StopReason.CANCELLED)


def tell_to_stop(context: JobContext, reason: StopReason) -> None:
    """Like ``mark_cancelled``, for any reason."""
    context._stop_reason = max(context._stop_reason, reason)


def has_seen_stop(context: JobContext) -> bool:
    """Return whether the handler has found ``is_cancelled`` to be true."""
    return context._has_seen_stop


def reported_progress(context: JobContext) -> reports.Progress | None:
    """Return the progress that the handler has reported."""
    return context._progress


_open_output_lock: Final = threading.Lock()


@uninterruptible
def open_output(context: JobContext) -> outputs.Output | None:
    """Return the attempt's output, created on first use. None if it has no worker to store it."""
    with _open_output_lock:
        if context._output is None and context._sink is not None:
            key = context.id, context._fence_token
            context._output = outputs.Output(
                context._sink, key, context.claims, encrypts=encrypts_values(context)
            )
    return context._output


def claimed_meta(context: JobContext) -> Mapping[str, Any]:
    """Return all of the job's metadata, including the keys that django-pgjobs uses itself."""
    return read_meta(context._meta)


def rerun_state(context: JobContext) -> RerunState:
    """Return what the attempt remembers about enqueues of its own key."""
    return context._reruns  # noqa: SLF001


def mark_final_error(context: JobContext, error: BaseException) -> None:
    """Prevent a retry after ``error``, whatever the job's retry policy says."""
    context._final_error = error


def is_final_error(context: JobContext, error: BaseException) -> bool:
    """Return whether ``mark_final_error`` was called with ``error``."""
    return error is context._final_error


def captured_log(context: JobContext) -> AttemptLog | None:
    """Return what the handler has logged, or None if it has logged nothing."""
    return context.log  # type: ignore[attr-defined, no-any-return]


def log_to_store(context: JobContext, *, has_failed: bool) -> str | None:
    """Return the attempt's log as it is stored, or None if it isn't kept."""
    captured = captured_log(context)
    text = None if captured is None else captured.text(has_failed=has_failed)
    if text and encrypts_values(context):
        return encryption.LOG.dumps(context.id, text)
    return text


def encrypts_values(context: JobContext) -> bool:
    """Return whether the attempt's result, cursor, output and log are encrypted."""
    return encryption.should_encrypt_values(context.name, context._encrypted_payload)  # noqa: SLF001


def set_captured_log(context: JobContext, log: AttemptLog | None) -> None:
    """Set the buffer that collects the handler's log records."""
    context.log = log  # type: ignore[attr-defined]


# The stable API has some of the functions above as members, such as ``context.cancel()``. They are
# attached here, not in the class, so that editors and type checkers don't offer them to handlers.
_ALIASES: Final = {
    "begin": start_timeouts,
    "cancel": mark_cancelled,
    "last_progress": property(reported_progress),
    "claimed_meta": property(lambda context: parse_meta(context._meta)),
    "make_final": mark_final_error,
    "is_final": is_final_error,
}
for _name, _member in _ALIASES.items():
    setattr(JobContext, _name, _member)

#: Left out of ``dir(context)``. ``outcome`` belongs to the subclass ChunkedJob.
_HIDDEN: Final = frozenset({*_ALIASES, "log", "outcome"})


_running: ContextVar[JobContext | None] = job_variable


def set_running_job(context: JobContext | None) -> None:
    """Attribute the queries and log records of this thread or task to a job.

    Code that runs with a copy of the context variables, as in ``asyncio.to_thread``, inherits it.
    """
    _running.set(context)


def running_job(variables: Context | None = None) -> JobContext | None:
    """Return the job that is running in this thread or task, if any.

    To ask about another thread or task, pass its context ``variables``.
    """
    return _running.get() if variables is None else variables.get(_running)


def keep_partial_work() -> None:
    """Let the running handler's own result or exception count, although its timeout has passed.

    Call it where you catch ``JobTimeout``, or ``CancelledError`` in an async handler, and return
    within ``PGJOBS["TIMEOUT_GRACE"]``. Outside a job, it does nothing.
    """
    if (context := running_job()) is not None:
        context._keeps_partial_work = True
