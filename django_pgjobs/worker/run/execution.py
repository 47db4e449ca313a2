"""Execution: run an attempt, from its arguments to its outcome, in a thread or an event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import copy_context
from datetime import timedelta
from time import perf_counter
from typing import Any, Self, TypeVar

from ... import signals
from ...conf import PgJobsSettings
from ...definitions.arguments.files import FILE_MARK
from ...definitions.attempts.context import JobContext
from ...definitions.attempts.middleware import GetResult
from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...outcomes import Cancel
from ...store.execute import WorkerId
from ...store.finish import AttemptOutcome, Ending, Recorded, Success
from ..attempts import Attempt
from ..capacity import RunTime
from .atomic import record_success, transaction_of
from .connection_cleanup import clean_connections
from .deadlines import Deadline, DeadlineWatch
from .endings import classify, released
from .handler_call import acall, call, sync_chain
from .reporting import areport, asend, report, send
from .steps import Chunk, Ended, Steps

T = TypeVar("T")


class Execution(Steps):
    """Runs attempts, one at a time in each thread that calls ``run``.

    Args:
        registry: of definitions.
        run_time: records how long handlers take.
        watch: expires the timeouts.
        grace: how long a handler may go on after its timeout.
        on_overdue: called with an attempt whose handler has not ended after its grace.
        max_result_bytes: limit of a result's JSON text.
        worker_id: of the worker.
        chain: of middleware, around each handler; None for none.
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
        """Return an execution with the project's settings, for a worker or one of its processes.

        Raises:
            ImproperlyConfigured: the settings name an invalid middleware.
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
        """Execute ``attempt``; return its outcome. Never raises.

        In a context of its own: no context variable that a handler sets, and so neither language
        nor time zone, leaks into the next handler of the thread.
        """
        definition = self._registry.find(attempt.job.job_name)
        if definition is None:
            return self._unknown(attempt)
        if definition.chunk is not None:
            return self.run_chunk(attempt)[0][1]
        outcome = copy_context().run(self._run, definition, attempt, self._execute)
        clean_connections()
        return outcome

    def run_chunk(self, attempt: Attempt) -> list[Ended]:
        """Execute a chunk by its first attempt; return the outcome of each. Never raises."""
        definition = self._registry.get(attempt.job.job_name)
        outcomes = copy_context().run(self._run, definition, attempt, self._execute_chunk)
        clean_connections()
        return outcomes

    def _run(
        self,
        definition: JobDefinition,
        attempt: Attempt,
        execute: Callable[[JobDefinition, Attempt], T],
    ) -> T:
        if definition.timeout is None:
            return execute(definition, attempt)
        # Two deadlines. This one notices a handler that cannot be interrupted, receivers of
        # signals included. The one in _call_in_time raises JobTimeout in the handler, and is over
        # before a commit.
        with Deadline(
            self._watch,
            definition.timeout.total_seconds(),
            grace=self._grace,
            on_overdue=lambda: self._on_overdue(attempt),
            interrupts=False,
        ):
            return execute(definition, attempt)

    def _execute_chunk(self, definition: JobDefinition, attempt: Attempt) -> list[Ended]:
        chunk = Chunk(self, definition, attempt.together)
        chunk.decode()
        chunk.enter()
        for job in chunk.jobs:
            send(signals.job_started, definition, context=job)
        result = error = None
        began = perf_counter()
        try:
            if chunk.jobs:
                result = self._call_in_time(definition, chunk.jobs[0])
        except BaseException as raised:
            error = raised
        for end in chunk.end(result, error, classify, perf_counter() - began):
            report(end)
        return chunk.outcomes

    def _execute(self, definition: JobDefinition, attempt: Attempt) -> AttemptOutcome:
        began = perf_counter()
        try:
            self._enter(attempt)
            self.decode(definition, attempt)
            send(signals.job_started, definition, context=attempt.context)
            began = perf_counter()
            act = self._call_in_transaction if definition.atomic else self._call
            outcome = act(definition, attempt)
        except BaseException as error:
            # Also SystemExit and CancelledError: they would end a thread of the pool, and the
            # lease of their job would be renewed for ever.
            ending = classify(definition, attempt, error)
            report(self._fail(definition, attempt, ending, error, began))
            return ending
        if end := self._succeed(definition, attempt, began):
            report(end)
        return outcome

    def _call(self, definition: JobDefinition, attempt: Attempt) -> Success:
        return self.success(attempt, self._call_in_time(definition, attempt.context))

    def _call_in_time(self, definition: JobDefinition, context: JobContext) -> Any:
        if definition.timeout is None or definition.is_async:
            return self._get_result(definition, context)
        with Deadline(self._watch, definition.timeout.total_seconds()):
            return self._get_result(definition, context)

    def _get_result(self, definition: JobDefinition, context: JobContext) -> Any:
        return call(definition, context) if self._chain is None else self._chain(context)

    def _call_in_transaction(self, definition: JobDefinition, attempt: Attempt) -> Recorded:
        alias = attempt.context.database
        # The timeout is over before the commit: it must not interrupt that.
        with transaction_of(attempt, alias=alias):
            success = self._call(definition, attempt)
            return record_success(success, alias=alias, worker_id=self._worker_id)


class AsyncExecution(Steps):
    """Runs attempts, any number at a time, as tasks of the event loop that awaits ``run``."""

    async def run(self, attempt: Attempt) -> Success | Ending:
        """Execute ``attempt``; return its outcome. Raises nothing while its event loop runs.

        The task may be cancelled while the handler runs: because its lease is lost, its job was
        cancelled, or the worker stops now.
        """
        definition = self._registry.find(attempt.job.job_name)
        if definition is None:
            return self._unknown(attempt)
        if definition.chunk is not None:
            return (await self.run_chunk(attempt))[0][1]
        began = perf_counter()
        try:
            self._enter(attempt)
            if FILE_MARK in attempt.job.payload:
                # Storages block.
                await asyncio.to_thread(self.decode, definition, attempt)
            else:
                self.decode(definition, attempt)
            if signals.job_started.receivers:
                await asend(signals.job_started, definition, context=attempt.context)
            began = perf_counter()
            result = await self._get_result(definition, attempt.context)
            success = self.success(attempt, result)
        except GeneratorExit as error:
            # The loop may be gone: nothing can be awaited any more.
            return classify(definition, attempt, error)
        except BaseException as error:
            # Also SystemExit, which would end the loop with everything in it.
            ending = _ending_of(definition, attempt, error)
            await areport(self._fail(definition, attempt, ending, error, began))
            return ending
        if end := self._succeed(definition, attempt, began):
            await areport(end)
        return success

    async def run_chunk(self, attempt: Attempt) -> list[Ended]:
        """As ``run``, for a chunk, by its first attempt."""
        definition = self._registry.get(attempt.job.job_name)
        chunk = Chunk(self, definition, attempt.together)
        result = error = None
        began = perf_counter()
        try:
            await chunk.adecode()
            chunk.enter()
            if signals.job_started.receivers:
                for job in chunk.jobs:
                    await asend(signals.job_started, definition, context=job)
            if chunk.jobs:
                result = await self._get_result(definition, chunk.jobs[0])
        except BaseException as raised:
            error = raised
        ends = chunk.end(result, error, _ending_of, perf_counter() - began)
        # Where the loop may be gone, nothing can be awaited any more.
        if not isinstance(error, GeneratorExit):
            for end in ends:
                await areport(end)
        return chunk.outcomes

    async def _get_result(self, definition: JobDefinition, context: JobContext) -> Any:
        if self._chain is None:
            return await acall(definition, context)
        return await self._chain(context)


def _ending_of(definition: JobDefinition, attempt: Attempt, error: BaseException) -> Ending:
    if isinstance(error, asyncio.CancelledError):
        if attempt.context.is_cancelled:
            return classify(definition, attempt, Cancel("The job was cancelled while it ran."))
        if attempt.context.is_stopping:
            return released(attempt)
    return classify(definition, attempt, error)
