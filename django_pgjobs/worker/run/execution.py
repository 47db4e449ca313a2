"""An attempt from start to end: in a thread (``Execution``) or a task (``AsyncExecution``).

::

    PREPARING   decode the arguments, record a once-only start, send job_started
    RUNNING     call the handler through the middleware               handler_call.py
    DECIDED     set the outcome, send job_finished and job_failed     ends.py
    SUBMITTED   the finisher records it, and the database decides     finish/finisher.py
                the job's status, which is then reported              reporting.py

A pool or a watchdog can end the attempt in any phase, with ``ends.end``. A single job runs as a
chunk of one. A job with ``atomic=True`` records its own success: see atomic.py.
"""

from __future__ import annotations

import asyncio
import decimal
from collections.abc import Callable, Sequence
from contextvars import copy_context
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import Any

from asgiref.sync import sync_to_async

from ... import signals
from ...definitions.arguments.encryption import read_arguments
from ...definitions.arguments.files import FILE_MARK
from ...definitions.attempts.chunks import ChunkedJob
from ...definitions.attempts.context import (
    JobContext,
    captured_log,
    set_captured_log,
    set_running_job,
    start_timeouts,
)
from ...definitions.attempts.errors import class_path
from ...definitions.attempts.languages import activate_language
from ...definitions.attempts.middleware import GetResult
from ...definitions.attempts.timeouts import monotonic
from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import JobTimeout, NewerPayload, StorageUnavailable, UnknownJob
from ...outcomes import raise_if_outcome
from ...store.finish import AttemptOutcome
from ..attempts import Attempt
from ..capacity import RunTime
from ..watchdog import run_aside
from .atomic import run_atomically
from .connection_cleanup import clean_connections, refresh_connections
from .deadlines import Alarm, Deadline, DeadlineWatch
from .endings import classify, for_newer_code
from .ends import asend_signals, decide, decide_own, end, send_signals, success
from .handler_call import acall, call
from .interrupts import release_logging_locks
from .leftovers import aend_leftovers, end_leftovers
from .programs import kill_programs, track_programs, waits_ended
from .reporting import asend, send, sentry_scope
from .starts import begin, needs_start, record_starts

_OutcomeOf = Callable[[Attempt], AttemptOutcome]


@dataclass(kw_only=True)
class _Driver:
    """What both executions share. ``first`` is always the attempt that leads a chunk.

    Attributes:
        run_time: Collects how long handlers take.
        chain: The middleware chain, or None if there is no middleware.
        on_exhaustion: Called after a MemoryError.
    """

    registry: Registry
    run_time: RunTime = field(default_factory=RunTime)
    chain: GetResult | None = None
    on_exhaustion: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        track_programs()

    def _take(self, first: Attempt) -> JobDefinition | None:
        """Return the definition to run, or requeue the jobs and return None."""
        definition = self.registry.find(name := first.job.job_name)
        if definition is None:
            error = UnknownJob(self.registry.explain_missing(name))
            end(first.together, lambda one: for_newer_code(one, class_path(error), str(error)))
        elif first.context.is_stopping or not all(one.start(definition) for one in first.together):
            end(first.together, is_running=True)
            return None
        return definition

    def _decode(self, definition: JobDefinition, first: Attempt) -> list[Attempt]:
        """Return the attempts whose arguments can be decoded. In a chunk, others fail alone."""
        decoded, jobs, outage = [], list[ChunkedJob](), None
        for attempt in first.together:
            job = attempt.context
            try:
                if outage is not None and FILE_MARK in attempt.job.payload:
                    # The waits for the same storage could add up to the timeout.
                    raise outage
                decode(definition, attempt)
            except BaseException as error:
                if not isinstance(job, ChunkedJob):
                    raise
                job.end(error)
                outage = error if isinstance(error, StorageUnavailable) else outage
                continue
            decoded.append(attempt)
            if isinstance(job, ChunkedJob):
                job.chunk = jobs
                jobs.append(job)
        return decoded

    def _decide(self, first: Attempt, outcome_of: _OutcomeOf, error: BaseException | None) -> None:
        """Give the outcome of the call to each attempt that has none of its own."""
        first.end_leftovers = end_leftovers
        log = captured_log(first.running)
        for attempt in first.together:
            set_captured_log(attempt.context, log)
            if not decide_own(attempt):
                decide(attempt, outcome_of(attempt), error)
        self.run_time.note(first.seconds or 0.0)
        if issubclass(type(error), MemoryError):
            self.on_exhaustion()


@dataclass(kw_only=True)
class Execution(_Driver):
    """Runs attempts synchronously. Several threads may call ``run`` at once.

    Attributes:
        watch: The timer thread that enforces timeouts.
        grace: How long a handler may keep running after its timeout.
        on_overdue: Called with an attempt whose handler is still running after the grace period.
    """

    watch: DeadlineWatch
    grace: timedelta
    on_overdue: Callable[[Attempt], None] = lambda attempt: None

    def run(self, first: Attempt) -> None:
        """Run an attempt, with the rest of its chunk, and submit the outcomes. Never raises."""
        if (definition := self._take(first)) is None:
            return
        refresh_connections()
        alarms = self._set_alarms(definition, first)
        # Nothing that the handler sets, such as the language, may leak into the thread's next job.
        copy_context().run(self._run, definition, first)
        for alarm in alarms:
            self.watch.drop(alarm)
        clean_connections()
        for attempt in first.together:
            attempt.submit()

    def _run(self, definition: JobDefinition, first: Attempt) -> None:
        # The decimal context is changed in place, so a copy of the variables would share it.
        decimal.setcontext(decimal.getcontext().copy())
        with sentry_scope(definition, first):
            try:
                attempts = self._prepare(definition, first)
                call_handler = partial(self._call, definition, attempts)
                committed = run_atomically(first, call_handler) if definition.atomic else None
                result = call_handler() if attempts and not committed else None
            except BaseException as error:
                # This includes SystemExit and CancelledError. They would kill the pool's thread,
                # and the worker would keep renewing the job's lease forever.
                self._end(first, partial(classify, error=error), error)
            else:
                self._end(first, lambda attempt: committed or success(attempt, result), None)

    def _prepare(self, definition: JobDefinition, first: Attempt) -> list[Attempt]:
        _enter(first)
        attempts = self._decode(definition, first)
        set_running_job(first.running)
        if starting := list(filter(needs_start, attempts)):
            record_starts(starting)
            if not definition.atomic:
                # The handler may run for hours before its first query, or have none.
                clean_connections()
        for attempt in attempts:
            send(signals.job_started, definition, context=attempt.context)
        return attempts

    def _call(self, definition: JobDefinition, attempts: Sequence[Attempt]) -> Any:
        begin(attempts)
        context, timeout = attempts[0].context, definition.effective_timeout
        get_result = self.chain or partial(call, definition)
        # An async handler's timeout is enforced by its event loop: see acall().
        if timeout is None or definition.is_async:
            return _checked(get_result(context), definition, context)
        context._expires_at = monotonic() + timeout.total_seconds()
        deadline = Deadline(
            self.watch,
            timeout.total_seconds(),
            is_wanted=lambda: not context._is_cut_short,
            around=lambda thread_id: waits_ended(context),
        )
        try:
            with deadline:
                result = get_result(context)
        except JobTimeout:
            context._is_cut_short = True
            raise
        return _checked(result, definition, context)

    def _end(self, first: Attempt, outcome_of: _OutcomeOf, error: BaseException | None) -> None:
        if first.is_cut_short:
            release_logging_locks()
            end_leftovers(first.running)
            # Let signal receivers run queries, which are refused while they count as the job's.
            set_running_job(None)
            clean_connections()
        self._decide(first, outcome_of, error)
        send_signals(first.together)

    def _set_alarms(self, definition: JobDefinition, first: Attempt) -> Sequence[Alarm]:
        """Prepare for a handler or signal receiver that its timeout can't interrupt."""
        if (timeout := definition.effective_timeout) is None:
            return ()
        at, grace = monotonic() + timeout.total_seconds(), self.grace.total_seconds()
        # Halfway through the grace period, free a handler that only waits for a program.
        late = Alarm(lambda: run_aside(kill_programs, first.running))
        overdue = Alarm(lambda: run_aside(self.on_overdue, first))
        self.watch.add(at + grace / 2, late)
        self.watch.add(at + grace, overdue)
        return late, overdue


class AsyncExecution(_Driver):
    """Runs attempts concurrently, as tasks of an event loop, whose pool manages connections."""

    async def run(self, first: Attempt) -> None:
        """Like ``Execution.run``. The pool cancels the task to stop its handler."""
        if (definition := self._take(first)) is None:
            return
        with sentry_scope(definition, first):
            try:
                attempts = await self._prepare(definition, first)
                result = await self._call(definition, attempts) if attempts else None
            except GeneratorExit as error:
                # The loop may be closed, so nothing can be awaited.
                end(first.together, partial(classify, error=error), error, is_running=True)
            except BaseException as error:
                # This includes SystemExit, which would stop the loop and all of its jobs.
                await self._end(first, partial(classify, error=error), error)
            else:
                await self._end(first, partial(success, result=result), None)
        for attempt in first.together:
            attempt.submit()

    async def _prepare(self, definition: JobDefinition, first: Attempt) -> list[Attempt]:
        _enter(first)
        if any(FILE_MARK in attempt.job.payload for attempt in first.together):
            # Reading from a file storage would block the loop.
            attempts = await asyncio.to_thread(self._decode, definition, first)
        else:
            attempts = self._decode(definition, first)
        set_running_job(first.running)
        if starting := list(filter(needs_start, attempts)):
            await sync_to_async(record_starts)(starting)
        for attempt in attempts:
            await asend(signals.job_started, definition, context=attempt.context)
        return attempts

    async def _call(self, definition: JobDefinition, attempts: Sequence[Attempt]) -> Any:
        begin(attempts)
        context, get_result = attempts[0].context, self.chain or partial(acall, definition)
        return _checked(await get_result(context), definition, context)

    async def _end(
        self, first: Attempt, outcome_of: _OutcomeOf, error: BaseException | None
    ) -> None:
        if first.is_cut_short:
            await aend_leftovers(first.running)
            set_running_job(None)
        self._decide(first, outcome_of, error)
        await asend_signals(first.together)


def decode(definition: JobDefinition, attempt: Attempt) -> None:
    """Prepare an attempt for its handler: decode the arguments and start the timeouts.

    Raises:
        NewerPayload: The arguments were enqueued by a newer version of the code.
        UndecodablePayload: The arguments cannot be decoded.
        EncryptionKeyMissing: This process doesn't have the key that encrypted them.
        StorageUnavailable: Their files cannot be read right now.
    """
    job = attempt.job
    if job.payload_version > definition.payload_version:
        raise NewerPayload(
            f"The arguments of {job.job_name} have payload version {job.payload_version}, but "
            f"this process only supports versions up to {definition.payload_version}."
        )
    arguments = read_arguments(
        job.payload, job_name=job.job_name, tenant_id=job.tenant_id, meta=job.meta
    )
    attempt.context.arguments = definition.upcasted(arguments, job.payload_version)
    start_timeouts(attempt.context, definition.effective_timeout, definition.progress_timeout)
    if attempt.acknowledges_early:
        attempt.context.max_attempts = 1


def _enter(first: Attempt) -> None:
    set_running_job(first.context)
    # All jobs of a chunk have the same language: see claim/chunks.py.
    activate_language(first.job.meta)


def _checked(result: Any, definition: JobDefinition, context: JobContext) -> Any:
    """Return what the middleware has returned, unless that is no success after all."""
    raise_if_outcome(result)
    definition.lifecycle.check_success(context)
    return result
