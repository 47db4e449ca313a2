"""Run one attempt of a job, in a thread (``Execution``) or an asyncio task (``AsyncExecution``).

A pool calls ``run``, which takes the attempt through these phases::

    CLAIMED     decode the arguments, record the start if max_attempts=1, send job_started
    RUNNING     call the handler through the middleware               handler_call.py
    DECIDED     set the outcome, send job_finished and job_failed     end_attempt.py
    SUBMITTED   the finisher writes the outcome, and the database     finish/finisher.py
                chooses the job's status, which the worker then logs  reporting.py

A *chunk* is the attempts that share one handler call. An ordinary job runs as a chunk of one.
A pool or a watchdog can end an attempt in any phase, with ``end_attempt.end_from_outside``. A job
with ``atomic=True`` records its success in the handler's own transaction: see atomic.py.

An attempt is *cut short* if it has timed out or was told to stop. Its *leftovers*, such as
subprocesses and running queries, are then ended (stopping/leftovers.py).
"""

from __future__ import annotations

import asyncio
import decimal
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cached_property, partial
from time import perf_counter
from typing import Any, cast

from asgiref.sync import sync_to_async
from django.db.backends.base.base import BaseDatabaseWrapper

from ... import signals
from ...arguments.codec import Typed
from ...arguments.generated import check_attempt
from ...definitions.definition import JobDefinition
from ...definitions.files import FILE_MARK
from ...definitions.registry import Registry
from ...exceptions import JobTimeout, NewerPayload, StorageUnavailable, UnknownJob
from ...handler.chunks import ChunkedJob
from ...handler.context import (
    captured_log,
    mark_final_error,
    rerun_state,
    set_captured_log,
    set_running_job,
    start_timeouts,
)
from ...handler.errors import class_path
from ...handler.locales import activate_locale
from ...handler.middleware import GetResult
from ...handler.reruns import find_rerun_error
from ...handler.timeouts import TimeoutExtension, has_timed_out, monotonic
from ...producer.keys.callers import record_hook_callers
from ...schema.job_meta import OLDER_JOB, read_meta_entry
from ...utils.decimals import copy_decimal_context
from ..attempts import Attempt
from ..capacity import RunTime
from ..frames import warn_of_unsafe_reads
from ..process_changes import once, patch
from ..project_code import installed_project_packages
from .arguments import read_current
from .atomic import run_atomically
from .connections.cleanup import clean_connections, clean_connections_if_needed
from .connections.other_threads import note_job_started
from .connections.redis_pools import RedisPools, share_redis_pools
from .executors import track_executor_calls
from .handler_call import acall, call
from .handler_threads import keep_context_from_threads
from .outcomes.end_attempt import (
    apply_chunk_outcome,
    asend_signals,
    build_success,
    decide,
    end_from_outside,
    send_signals,
)
from .outcomes.failures import classify, requeue_for_newer_code
from .outcomes.masking import masking_logs
from .outcomes.reporting import asend, send, sentry_scope
from .outcomes.system_exit import is_success, track_rollbacks
from .starts import begin_attempt, list_starts_to_record, record_starts
from .stopping.deadlines import Deadline, DeadlineWatch, SlotTimer, explain_timeout
from .stopping.halts import halt_leftover_calls
from .stopping.interrupts import release_logging_locks
from .stopping.leftovers import aend_leftovers, end_leftovers
from .stopping.programs import track_programs
from .validators import (
    call_in_thread,
    finish_in_thread,
    may_validate_arguments,
    may_validate_result,
)

#: The attempts that share one handler call. The first one represents them in the pool.
Chunk = Sequence[Attempt]


@once
def _track_commit_hooks() -> None:
    """Patch ``on_commit``, so that a unique enqueue in a callback knows what has caused it."""
    patch(BaseDatabaseWrapper, "on_commit", record_hook_callers(BaseDatabaseWrapper.on_commit))


@dataclass(kw_only=True)
class _BaseExecution:
    """The fields and steps that ``Execution`` and ``AsyncExecution`` share.

    Attributes:
        run_time: Collects how long handlers take.
        chain: The middleware chain, or None if there is no middleware.
        on_exhaustion: Called after a MemoryError.
    """

    registry: Registry
    run_time: RunTime = field(default_factory=RunTime)
    chain: GetResult | None = None
    on_exhaustion: Callable[[], None] = lambda: None

    @cached_property
    def _decimal_context(self) -> decimal.Context:
        # Read at the first job, when the process has been set up.
        return copy_decimal_context()

    def __post_init__(self) -> None:
        # Prepare the process before the first job: install our patches, and fill caches.
        track_programs()
        track_executor_calls()
        keep_context_from_threads()
        share_redis_pools()
        installed_project_packages()
        warn_of_unsafe_reads()
        _track_commit_hooks()
        track_rollbacks()

    def _find_definition_or_requeue(self, chunk: Chunk) -> JobDefinition | None:
        """Return the definition to run, or requeue the jobs and return None."""
        first = chunk[0]
        if first.outcome is not None or not first.may_start:
            end_from_outside(chunk)
            return None
        if (definition := self.registry.find(first.job.job_name)) is None:
            _requeue_unknown(chunk, UnknownJob(self.registry.explain_missing(first.job.job_name)))
            return None
        for attempt in chunk:
            attempt.definition = definition
            attempt.started_at = perf_counter()
        return definition

    def _enter(self, first: Attempt) -> None:
        """Make ``first`` the running job of this thread or task, in its caller's environment."""
        note_job_started()
        set_running_job(first.context)
        # A copy, because a handler changes that object in place.
        decimal.setcontext(self._decimal_context.copy())
        # All jobs of a chunk have the same language and time zone: see claim/chunks.py.
        if first.job.meta is not None:
            activate_locale(first.job.meta)

    def _decide(self, chunk: Chunk, result: Any, error: BaseException | None) -> None:
        """Turn the handler's result or error into the outcome of each attempt that has none."""
        first = chunk[0]
        # If the lease turns out to be lost from here on, the worker calls this to clean up.
        first.end_leftovers = end_leftovers
        first.handler_context._has_ended = True  # noqa: SLF001
        if error is not None and has_timed_out(first.handler_context):
            explain_timeout(error, first.definition)
        if isinstance(first.context, ChunkedJob):
            log = captured_log(first.handler_context)
            for attempt in chunk:
                set_captured_log(attempt.context, log)
                apply_chunk_outcome(attempt)
        for attempt in chunk:
            if attempt.outcome is None:
                if error is None:
                    decide(attempt, build_success(attempt, result))
                else:
                    decide(attempt, classify(attempt, error), error)
        self.run_time.note(first.seconds or 0.0)
        if error is not None and issubclass(type(error), MemoryError):
            self.on_exhaustion()


@dataclass(kw_only=True)
class Execution(_BaseExecution):
    """Runs attempts synchronously. Several threads may call ``run`` at once.

    Attributes:
        watch: The timer thread that enforces timeouts.
        grace: How long a handler may keep running after its timeout.
        on_overdue: Called with an attempt whose handler is still running after the grace period.
    """

    watch: DeadlineWatch
    grace: timedelta
    on_overdue: Callable[[Attempt], None] = lambda attempt: None
    _idle_timers: list[SlotTimer] = field(default_factory=list, init=False)
    _redis_pools: RedisPools = field(default_factory=RedisPools, init=False)

    def run(self, first: Attempt) -> None:
        """Run an attempt, with the rest of its chunk, and submit the outcomes. Never raises."""
        chunk = first.chunk_members
        if (definition := self._find_definition_or_requeue(chunk)) is None:
            return
        timeout = _prepare_timeout(definition, chunk)
        clean_connections_if_needed()
        # Nothing that the handler sets, such as the language, may leak into the thread's next job.
        variables = copy_context()
        # Let the job reuse the Redis connections of earlier jobs.
        variables.run(self._redis_pools.activate)
        if timeout is None:
            variables.run(self._run, definition, chunk, None)
        else:
            timer = self._take_timer()
            variables.run(self._run, definition, chunk, timer.start(first, timeout))
            # A timer that has not expired can be reused.
            if timer.stop():
                self._idle_timers.append(timer)
        clean_connections()
        for attempt in chunk:
            attempt.submit()

    def _run(self, definition: JobDefinition, chunk: Chunk, deadline: Deadline | None) -> None:
        """Prepare the attempts, call the handler, and decide the outcomes."""
        first = chunk[0]
        result = None
        with sentry_scope(definition, first):
            try:
                ready = self._prepare(definition, chunk)
                if definition.atomic:
                    call_handler = partial(self._call, definition, ready, deadline)
                    decide(first, run_atomically(first, call_handler))
                elif ready:
                    result = self._call(definition, ready, deadline)
            except BaseException as error:
                # This includes SystemExit and CancelledError. They would kill the pool's thread,
                # and the worker would keep renewing the job's lease forever.
                self._end(chunk, result=None, error=error)
            else:
                self._end(chunk, result=result, error=None)

    def _prepare(self, definition: JobDefinition, chunk: Chunk) -> Chunk:
        """Do the work of the CLAIMED phase, and return the attempts that the handler gets."""
        self._enter(chunk[0])
        ready = _decode_all(definition, chunk)
        # A job that must not run twice has its start written to the database first.
        if starting := list_starts_to_record(ready):
            record_starts(starting)
            if not definition.atomic:
                # Don't hold a connection: the handler may run for hours before its first query.
                clean_connections()
        if signals.job_started.receivers:
            for attempt in ready:
                with masking_logs(attempt):
                    send(signals.job_started, definition, context=attempt.context)
        return ready

    def _call(self, definition: JobDefinition, ready: Chunk, deadline: Deadline | None) -> Any:
        """Call the handler through the middleware, within its deadline if it has one."""
        begin_attempt(ready)
        context = ready[0].context
        chain = self.chain
        try:
            # Without a time limit, simply call the handler. The same goes for an async handler,
            # whose timeout is enforced by its event loop: see acall().
            if not (deadline and deadline.seconds) or definition.is_async:
                return call(definition, context) if chain is None else chain(context)
            context._expires_at = monotonic() + deadline.seconds
            try:
                with deadline:
                    return call(definition, context) if chain is None else chain(context)
            except JobTimeout:
                context._is_cut_short = True
                raise
        except SystemExit as error:
            if not is_success(ready, error):
                raise
            return None

    def _end(self, chunk: Chunk, result: Any, error: BaseException | None) -> None:
        """Clean up if the handler was cut short, decide the outcomes, and send the signals."""
        first = chunk[0]
        if first.is_cut_short:
            release_logging_locks()
            # Drop the Redis connections. A reply may still be on its way, which the next job would
            # mistake for its own.
            self._redis_pools.discard()
            with first.cleaning_up():
                end_leftovers(first.handler_context)
            # The stopped job's queries are refused, so signal receivers must not run as that job.
            set_running_job(None)
            clean_connections()
        self._decide(chunk, result, error)
        send_signals(chunk)

    def _take_timer(self) -> SlotTimer:
        try:
            return self._idle_timers.pop()
        except IndexError:
            return SlotTimer(self.watch, self.grace.total_seconds(), self.on_overdue)


@dataclass(kw_only=True)
class AsyncExecution(_BaseExecution):
    """Runs attempts as concurrent asyncio tasks. The async pool cleans up their connections.

    Attributes:
        validator_threads: Threads for validators, so that they don't wait behind handlers' calls.
            If None, they run in the ORM's thread, where they can see a test's transaction.
    """

    validator_threads: ThreadPoolExecutor | None = None

    async def run(self, first: Attempt) -> None:
        """Like ``Execution.run``. The pool cancels the task to stop its handler."""
        chunk = first.chunk_members
        if (definition := self._find_definition_or_requeue(chunk)) is None:
            return
        _prepare_timeout(definition, chunk)
        with sentry_scope(definition, first):
            try:
                ready = await self._prepare(definition, chunk)
                result = await self._call(definition, ready) if ready else None
            except GeneratorExit as error:
                # The loop may be closed, so nothing can be awaited.
                end_from_outside(chunk, partial(classify, error=error), error, is_running=True)
            except BaseException as error:
                # This includes SystemExit, which would stop the loop and all of its jobs.
                await self._end(chunk, result=None, error=error)
            else:
                await self._end(chunk, result=result, error=None)
        for attempt in chunk:
            attempt.submit()

    async def _prepare(self, definition: JobDefinition, chunk: Chunk) -> Chunk:
        self._enter(chunk[0])
        if any(FILE_MARK in attempt.job.payload for attempt in chunk):
            # Some arguments are in a file storage, and reading them would block the loop.
            ready = await asyncio.to_thread(_decode_all, definition, chunk)
            set_running_job(chunk[0].handler_context)
        elif may_validate_arguments(definition, chunk):
            decode_all = partial(_decode_all, definition, chunk)
            ready = await call_in_thread(decode_all, self.validator_threads)
        else:
            ready = _decode_all(definition, chunk)
        if starting := list_starts_to_record(ready):
            await sync_to_async(record_starts)(starting)
        if signals.job_started.receivers:
            for attempt in ready:
                with masking_logs(attempt):
                    await asend(signals.job_started, definition, context=attempt.context)
        return ready

    async def _call(self, definition: JobDefinition, ready: Chunk) -> Any:
        begin_attempt(ready)
        context = ready[0].context
        try:
            if self.chain is None:
                return await acall(definition, context)
            return await self.chain(context)
        except SystemExit as error:
            if not is_success(ready, error):
                raise
            return None

    async def _end(self, chunk: Chunk, result: Any, error: BaseException | None) -> None:
        first = chunk[0]
        if first.is_cut_short:
            with first.cleaning_up():
                await aend_leftovers(first.handler_context)
            set_running_job(None)
        if may_validate_result(first, result):
            decide_all = partial(self._decide, chunk, result, error)
            await finish_in_thread(decide_all, self.validator_threads)
        else:
            self._decide(chunk, result, error)
        await asend_signals(chunk)
        if first.is_cut_short:
            # Stop the calls that the handler still has running in other threads.
            await halt_leftover_calls(first.handler_context)


def _prepare_timeout(definition: JobDefinition, chunk: Chunk) -> float | None:
    """Return the call's timeout in seconds, and let progress extend it if the job allows that."""
    if (timeout := definition.effective_timeout) is None:
        return None
    seconds = timeout.total_seconds()
    if definition.progress_extends_timeout:
        timeout_extension = TimeoutExtension(seconds)
        for attempt in chunk:
            attempt.context._timeout_extension = timeout_extension
    return seconds


def _decode_all(definition: JobDefinition, chunk: Chunk) -> Chunk:
    """Decode the arguments, and return the attempts that are ready for the handler.

    An ordinary job's error is raised. In a chunk, an error ends only the job that caused it.
    """
    if definition.chunk is None:
        decode(definition, chunk[0])
        return chunk
    ready: list[Attempt] = []
    # What the handler gets. Each of these jobs refers to this same list as its ``chunk``.
    jobs: list[ChunkedJob] = []
    outage: StorageUnavailable | None = None
    for attempt in chunk:
        job = cast(ChunkedJob, attempt.context)
        if outage is not None and FILE_MARK in attempt.job.payload:
            # Don't wait for the same storage again: the waits could add up to the timeout.
            job.end(outage)
            continue
        try:
            decode(definition, attempt)
        except StorageUnavailable as error:
            outage = error
            job.end(error)
        except BaseException as error:
            job.end(error)
        else:
            job.chunk = jobs
            jobs.append(job)
            ready.append(attempt)
    set_running_job(chunk[0].handler_context)
    return ready


def decode(definition: JobDefinition, attempt: Attempt) -> None:
    """Prepare an attempt for its handler: decode the arguments and start the timeouts.

    Raises:
        NewerPayload: The arguments were enqueued by a newer version of the code.
        UndecodablePayload, InvalidPayload: The arguments cannot be decoded, or rebuilt.
        EncryptionKeyMissing: This process doesn't have the key that encrypted them.
        StorageUnavailable: Their files cannot be read right now.
        TooManyReruns: The job seems to be in a loop.
    """
    job = attempt.job
    if job.payload_version > definition.payload_version:
        raise NewerPayload(
            f"The arguments of {job.job_name} have payload version {job.payload_version}, but "
            f"this process only supports versions up to {definition.payload_version}."
        )
    older_job = read_meta_entry(job.meta, OLDER_JOB) if job.meta else None
    arguments = read_current(definition, job, older_job)
    attempt.context.arguments = arguments
    is_outdated = job.payload_version < definition.payload_version or older_job is not None
    # Rebuild objects from the handler's annotations; a Typed holds the data of one. Then check
    # that a later attempt would get the same objects.
    if is_outdated or Typed in map(type, arguments.values()):
        built = definition.rebuild_arguments(arguments)
        check_attempt(
            definition.receiver,
            arguments,
            built,
            lambda: definition.rebuild_arguments(read_current(definition, job, older_job)),
            # The arguments come from upcast or from a schedule, and not from an enqueue.
            is_converted=is_outdated or attempt.context.slot is not None,
        )
        attempt.context.arguments = built
    # Fail a job that keeps enqueueing itself again, as by saving the row that triggers it.
    if job.meta and (error := find_rerun_error(job.job_name, job.meta)):
        mark_final_error(attempt.context, error)
        raise error
    # Keep what is needed to detect such a loop, in case this attempt enqueues its own key.
    reruns = rerun_state(attempt.context)
    reruns.has_key = job.has_key
    reruns.payload = job.payload
    reruns.started_at = monotonic()
    start_timeouts(attempt.context, definition.effective_timeout, definition.progress_timeout)
    # A job that is acknowledged before it runs, as a Celery task can be, records its own start,
    # and never runs again after that.
    if definition.lifecycle.acknowledges_early(definition.max_attempts):
        attempt.context.max_attempts = 1


def _requeue_unknown(chunk: Chunk, error: UnknownJob) -> None:
    end_from_outside(
        chunk, lambda attempt: requeue_for_newer_code(attempt, class_path(error), str(error))
    )
