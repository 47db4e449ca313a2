"""Run one attempt: take a claimed job, call its handler and return the outcome.

A pool calls ``run`` and passes the outcome to the finisher, which records it. The phases are::

    1. look up the job's definition, and close obsolete database connections
    2. decode the arguments and start the timeouts      phases.py
    3. record a once-only start, and send job_started   starts.py, reporting.py
    4. call the handler through the middleware          handler_call.py, deadlines.py
    5. turn its result into a Success                   phases.py
       or its exception into an Ending                  endings.py
    6. after an early end, end what it has started      leftovers.py
    7. log the outcome and send job_finished            reporting.py
    8. reset the thread's database connections          connection_cleanup.py

``Execution`` does this in a thread and ``AsyncExecution`` in an event loop, whose pool takes care
of the connections. Both also run chunks: several jobs in one handler call. A job with
``atomic=True`` records its own success, in the handler's transaction (atomic.py).
"""

from __future__ import annotations

import asyncio
import decimal
import sys
from collections.abc import Callable
from contextvars import copy_context
from datetime import timedelta
from time import perf_counter
from typing import Any, Self, TypeVar

from asgiref.sync import sync_to_async

from ... import signals
from ...conf import PgJobsSettings
from ...definitions.arguments.files import FILE_MARK
from ...definitions.attempts.context import JobContext, set_running_job
from ...definitions.attempts.middleware import GetResult
from ...definitions.attempts.timeouts import monotonic
from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import JobTimeout
from ...outcomes import Cancel
from ...store.execute import WorkerId
from ...store.finish import AttemptOutcome, Ending, Success
from ..attempts import Attempt
from ..capacity import RunTime
from ..watchdog import run_aside
from .atomic import run_atomically
from .connection_cleanup import clean_connections, refresh_connections
from .deadlines import Alarm, Deadline, DeadlineWatch
from .endings import classify, released
from .handler_call import acall, call, sync_chain
from .interrupts import release_logging_locks
from .leftovers import aend_leftovers, end_leftovers
from .phases import Chunk, Ended, Phases
from .programs import kill_programs, waits_ended
from .reporting import areport, asend, report, send, sentry_scope
from .starts import begin, needs_start, record_starts

T = TypeVar("T")


class Execution(Phases):
    """Runs attempts synchronously. Several threads may call ``run`` at once.

    Args:
        watch: The timer thread that enforces timeouts.
        grace: How long a handler may keep running after its timeout.
        on_overdue: Called with an attempt whose handler is still running after the grace period.
    """

    def __init__(
        self,
        *,
        registry: Registry,
        run_time: RunTime,
        watch: DeadlineWatch,
        grace: timedelta,
        on_overdue: Callable[[Attempt], None],
        max_result_bytes: int,
        worker_id: WorkerId,
        chain: GetResult | None = None,
    ) -> None:
        super().__init__(
            registry=registry, run_time=run_time, max_result_bytes=max_result_bytes, chain=chain
        )
        self._watch = watch
        self._grace = grace.total_seconds()
        self._on_overdue = on_overdue
        self._worker_id = worker_id

    @classmethod
    def from_settings(
        cls,
        settings: PgJobsSettings,
        *,
        registry: Registry,
        run_time: RunTime,
        watch: DeadlineWatch,
        on_overdue: Callable[[Attempt], None],
        worker_id: WorkerId,
    ) -> Self:
        """Create an execution from the project's settings, for a worker or a child process.

        Raises:
            ImproperlyConfigured: The settings name an invalid middleware.
        """
        return cls(
            registry=registry,
            run_time=run_time,
            watch=watch,
            grace=settings.timeout_grace,
            on_overdue=on_overdue,
            max_result_bytes=settings.max_payload_bytes,
            worker_id=worker_id,
            chain=sync_chain(settings.whole_middleware, registry),
        )

    def run(self, attempt: Attempt) -> AttemptOutcome:
        """Run an attempt and return its outcome. Never raises.

        The handler gets a copy of the context variables, so nothing that it sets, such as the
        language or time zone, leaks into the thread's next job.
        """
        definition = self._registry.find(attempt.job.job_name)
        if definition is None:
            return self._unknown(attempt)
        if definition.chunk is not None:
            return self.run_chunk(attempt)[0][1]
        refresh_connections()
        outcome = copy_context().run(self._run, definition, attempt, self._execute)
        clean_connections()
        return outcome

    def run_chunk(self, attempt: Attempt) -> list[Ended]:
        """Run the chunk that ``attempt`` leads and return each job's outcome. Never raises."""
        definition = self._registry.get(attempt.job.job_name)
        refresh_connections()
        outcomes = copy_context().run(self._run, definition, attempt, self._execute_chunk)
        clean_connections()
        return outcomes

    def _run(
        self,
        definition: JobDefinition,
        attempt: Attempt,
        execute: Callable[[JobDefinition, Attempt], T],
    ) -> T:
        # The decimal context is changed in place, so a copy of the variables would share it.
        decimal.setcontext(decimal.getcontext().copy())
        if (timeout := definition.effective_timeout) is None:
            with sentry_scope(definition, attempt):
                return execute(definition, attempt)
        # The deadline in _call_in_time ends before any commit. This alarm raises nothing: it is
        # for a handler or signal receiver that is stuck and can't be interrupted.
        overdue = Alarm(lambda: run_aside(self._on_overdue, attempt))
        self._watch.add(monotonic() + timeout.total_seconds() + self._grace, overdue)
        # Halfway there, free a handler that only waits for a program.
        late = Alarm(lambda: run_aside(kill_programs, attempt.running))
        self._watch.add(monotonic() + timeout.total_seconds() + self._grace / 2, late)
        try:
            with sentry_scope(definition, attempt):
                return execute(definition, attempt)
        finally:
            self._watch.drop(late)
            self._watch.drop(overdue)

    def _execute_chunk(self, definition: JobDefinition, attempt: Attempt) -> list[Ended]:
        chunk = Chunk(self, definition, attempt.together)
        chunk.decode()
        chunk.enter()
        result = error = None
        started = perf_counter()
        try:
            if starting := [one for one in chunk.decoded if needs_start(definition, one)]:
                self._record_starts(definition, starting)
            for job in chunk.jobs:
                send(signals.job_started, definition, context=job)
            started = perf_counter()
            if chunk.jobs:
                begin(chunk.decoded)
                result = self._call_in_time(definition, chunk.jobs[0])
        except BaseException as raised:
            error = raised
        _clean_up(attempt)
        for end in chunk.end(result, error, classify, perf_counter() - started):
            report(end)
        return chunk.outcomes

    def _execute(self, definition: JobDefinition, attempt: Attempt) -> AttemptOutcome:
        started = perf_counter()
        try:
            self._enter(attempt)
            self.decode(definition, attempt)
            if needs_start(definition, attempt):
                self._record_starts(definition, [attempt])
            send(signals.job_started, definition, context=attempt.context)
            started = perf_counter()
            call_handler = self._call_in_transaction if definition.atomic else self._call
            outcome = call_handler(definition, attempt)
        except BaseException as error:
            # This includes SystemExit and CancelledError. They would kill the pool's thread, and
            # the worker would keep renewing the job's lease forever.
            _clean_up(attempt)
            ending = classify(definition, attempt, error)
            report(self._measure_failure(definition, attempt, ending, error, started))
            return ending
        _clean_up(attempt)
        if end := self._measure_success(definition, attempt, started):
            report(end)
        return outcome

    def _record_starts(self, definition: JobDefinition, attempts: list[Attempt]) -> None:
        record_starts(attempts)
        if not definition.atomic:
            # The handler may run for hours before its first query, or have none.
            clean_connections()

    def _call(self, definition: JobDefinition, attempt: Attempt) -> Success:
        begin([attempt])
        return self.success(attempt, self._call_in_time(definition, attempt.context))

    def _call_in_time(self, definition: JobDefinition, context: JobContext) -> Any:
        # An async handler's timeout is enforced by its event loop: see acall().
        if (timeout := definition.effective_timeout) is None or definition.is_async:
            return self._get_result(definition, context)
        context._expires_at = monotonic() + timeout.total_seconds()
        deadline = Deadline(
            self._watch,
            timeout.total_seconds(),
            is_wanted=lambda: not context._is_cut_short,
            around=lambda thread_id: waits_ended(context),
        )
        try:
            with deadline:
                return self._get_result(definition, context)
        except JobTimeout:
            context._is_cut_short = True
            raise

    def _get_result(self, definition: JobDefinition, context: JobContext) -> Any:
        return call(definition, context) if self._chain is None else self._chain(context)

    def _call_in_transaction(self, definition: JobDefinition, attempt: Attempt) -> AttemptOutcome:
        return run_atomically(
            attempt, lambda: self._call(definition, attempt), worker_id=self._worker_id
        )


class AsyncExecution(Phases):
    """Runs attempts concurrently, each as a task of the event loop that awaits ``run``."""

    async def run(self, attempt: Attempt) -> Success | Ending:
        """Run an attempt and return its outcome. Never raises while the event loop is running.

        The pool may cancel the task while the handler runs, because the job was cancelled, the
        lease was lost, or the worker has to stop immediately.
        """
        definition = self._registry.find(attempt.job.job_name)
        if definition is None:
            return self._unknown(attempt)
        if definition.chunk is not None:
            return (await self.run_chunk(attempt))[0][1]
        with sentry_scope(definition, attempt):
            return await self._execute(definition, attempt)

    async def _execute(self, definition: JobDefinition, attempt: Attempt) -> Success | Ending:
        started = perf_counter()
        try:
            self._enter(attempt)
            if FILE_MARK in attempt.job.payload:
                # Reading from a file storage would block the loop.
                await asyncio.to_thread(self.decode, definition, attempt)
            else:
                self.decode(definition, attempt)
            if needs_start(definition, attempt):
                await sync_to_async(record_starts)([attempt])
            if signals.job_started.receivers:
                await asend(signals.job_started, definition, context=attempt.context)
            started = perf_counter()
            begin([attempt])
            result = await self._get_result(definition, attempt)
            success = self.success(attempt, result)
        except GeneratorExit as error:
            # The loop may be closed, so nothing can be awaited.
            return classify(definition, attempt, error)
        except BaseException as error:
            # This includes SystemExit, which would stop the loop and all of its jobs.
            ending = _ending_of(definition, attempt, error)
            await areport(self._measure_failure(definition, attempt, ending, error, started))
            return ending
        if end := self._measure_success(definition, attempt, started):
            await areport(end)
        return success

    async def run_chunk(self, attempt: Attempt) -> list[Ended]:
        """Run the chunk that ``attempt`` leads and return each job's outcome, as in ``run``."""
        definition = self._registry.get(attempt.job.job_name)
        with sentry_scope(definition, attempt):
            return await self._execute_chunk(definition, attempt)

    async def _execute_chunk(self, definition: JobDefinition, attempt: Attempt) -> list[Ended]:
        chunk = Chunk(self, definition, attempt.together)
        result = error = None
        started = perf_counter()
        try:
            await chunk.adecode()
            chunk.enter()
            if starting := [one for one in chunk.decoded if needs_start(definition, one)]:
                await sync_to_async(record_starts)(starting)
            if signals.job_started.receivers:
                for job in chunk.jobs:
                    await asend(signals.job_started, definition, context=job)
            if chunk.jobs:
                begin(chunk.decoded)
                result = await self._get_result(definition, attempt)
        except BaseException as raised:
            error = raised
        ends = chunk.end(result, error, _ending_of, perf_counter() - started)
        # After GeneratorExit the loop may be closed, so nothing can be awaited.
        if not isinstance(error, GeneratorExit):
            for end in ends:
                await areport(end)
        return chunk.outcomes

    async def _get_result(self, definition: JobDefinition, attempt: Attempt) -> Any:
        context = attempt.running
        try:
            if self._chain is None:
                return await acall(definition, context)
            return await self._chain(context)
        finally:
            if attempt.is_cut_short and sys.exc_info()[0] is not GeneratorExit:
                await aend_leftovers(attempt.running)
                set_running_job(None)
            attempt.end_leftovers = end_leftovers


def _clean_up(attempt: Attempt) -> None:
    if attempt.is_cut_short:
        release_logging_locks()
        end_leftovers(attempt.running)
        # Let signal receivers run queries, which are refused as long as they count as the job's.
        set_running_job(None)
        clean_connections()
    attempt.end_leftovers = end_leftovers


def _ending_of(definition: JobDefinition, attempt: Attempt, error: BaseException) -> Ending:
    """Like ``classify``, but the worker's own cancellation of a task is not a failure."""
    if isinstance(error, asyncio.CancelledError):
        if attempt.context.is_cancelled:
            return classify(definition, attempt, Cancel("The job was cancelled while running."))
        if attempt.context.is_stopping:
            return released(attempt)
    return classify(definition, attempt, error)
