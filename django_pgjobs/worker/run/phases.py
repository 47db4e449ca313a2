"""The phases before and after a handler call that sync and async execution share."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from time import perf_counter
from typing import Any

from ...definitions.arguments.encryption import read_arguments
from ...definitions.arguments.files import FILE_MARK
from ...definitions.arguments.payloads import encode_result, encode_unkept
from ...definitions.attempts.chunks import ChunkedJob, Completion
from ...definitions.attempts.context import (
    captured_log,
    set_captured_log,
    set_running_job,
    start_timeouts,
)
from ...definitions.attempts.errors import message_of
from ...definitions.attempts.languages import activate_language
from ...definitions.attempts.middleware import GetResult
from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import NewerPayload, StorageUnavailable, UnknownJob
from ...outcomes import Cancel, raise_if_outcome, returned_outcome
from ...store.finish import Ending, Success
from ..attempts import Attempt
from ..capacity import RunTime
from .endings import classify, for_newer_code
from .programs import track_programs
from .reporting import AttemptEnd, is_success_observed, log

#: A finished attempt and its outcome.
Ended = tuple[Attempt, Success | Ending]


class Phases:
    """Decodes a job's arguments, encodes its result and measures its run time.

    Args:
        run_time: Collects how long handlers take.
        max_result_bytes: The size limit for a result's JSON.
        chain: The middleware chain, or None if there is no middleware.
    """

    def __init__(
        self,
        *,
        registry: Registry,
        run_time: RunTime,
        max_result_bytes: int,
        chain: GetResult | None = None,
    ) -> None:
        self._registry = registry
        self.run_time = run_time
        self._max_result_bytes = max_result_bytes
        self._chain = chain
        track_programs()

    def _enter(self, attempt: Attempt) -> None:
        """Make this the running job of the thread or task, and activate its language."""
        set_running_job(attempt.context)
        activate_language(attempt.job.meta)

    def decode(self, definition: JobDefinition, attempt: Attempt) -> None:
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
        if definition.runs_at_most_once:
            attempt.context.max_attempts = 1

    def success(self, attempt: Attempt, result: Any) -> Success:
        """Return the outcome of an attempt whose handler returned ``result``.

        Raises:
            StepError: The handler has swallowed the suspension of a wait.
            Retry, Snooze, Cancel: A middleware has returned it.
        """
        raise_if_outcome(result)
        if (journal := attempt.context._journal) is not None:
            journal.check_not_suspended()
        job = attempt.job
        text = None if result is None else self._encode(attempt, result)
        success = Success(job.id, job.fence_token, text)
        if (captured := captured_log(attempt.context)) is not None:
            success.log = captured.text(has_failed=False)
        return success

    def own_outcome(self, attempt: Attempt) -> Success | Ending | None:
        """Return the outcome that a still running chunk handler has set for this job, if any."""
        outcome = attempt.context.outcome if isinstance(attempt.context, ChunkedJob) else None
        if outcome is None:
            return None
        if isinstance(outcome, Completion):
            return self.success(attempt, outcome.result)
        return classify(self._registry.get(attempt.job.job_name), attempt, outcome)

    def _encode(self, attempt: Attempt, result: Any) -> str:
        # The work is done, so a result that can't be stored must not cause a retry.
        try:
            return encode_result(result, max_bytes=self._max_result_bytes)
        except BaseException as error:  # the result's own methods may raise anything
            reason = message_of(error)
            log(
                logging.ERROR,
                "The job's result was not stored: %s id=%s name=%s",
                reason,
                attempt.job.id,
                attempt.job.job_name,
            )
            return encode_unkept(reason)

    def _measure_success(
        self, definition: JobDefinition, attempt: Attempt, started: float
    ) -> AttemptEnd | None:
        """Measure a successful attempt. Return its report, or None if nothing would receive it."""
        self.run_time.note(duration := perf_counter() - started)
        attempt.seconds = duration
        if not is_success_observed():
            return None
        if attempt.is_force_stopped:
            # The handler has returned too late for its success to count.
            ending = classify(definition, attempt, Cancel())
            return AttemptEnd(definition, attempt.context, ending, None, duration)
        return AttemptEnd(definition, attempt.context, None, None, duration)

    def _measure_failure(
        self,
        definition: JobDefinition,
        attempt: Attempt,
        ending: Ending,
        error: BaseException,
        started: float,
    ) -> AttemptEnd:
        """Measure an attempt whose handler raised an exception, and return its report."""
        self.run_time.note(duration := perf_counter() - started)
        attempt.seconds = duration
        attempt.is_out_of_memory = isinstance(error, MemoryError)
        return AttemptEnd(definition, attempt.context, ending, error, duration)

    def _unknown(self, attempt: Attempt) -> Ending:
        """Requeue a job that this process has no definition for: a newer worker may have one."""
        return for_newer_code(
            attempt,
            f"{UnknownJob.__module__}.{UnknownJob.__qualname__}",
            self._registry.explain_missing(attempt.job.job_name),
        )


class Chunk:
    """The attempts that share one call of a chunk handler, in the order they were claimed.

    A job whose arguments cannot be decoded fails on its own, and the handler doesn't see it.

    Attributes:
        jobs: The jobs to pass to the handler. Filled by ``decode``.
        outcomes: The outcome of every attempt. Filled by ``end``.
    """

    def __init__(
        self, execution: Phases, definition: JobDefinition, attempts: Sequence[Attempt]
    ) -> None:
        self._execution = execution
        self._definition = definition
        self._attempts = attempts
        self.jobs: list[ChunkedJob] = []
        self.outcomes: list[Ended] = []

    def decode(self) -> None:
        """Decode each job's arguments, and add the job to ``jobs`` if that succeeds."""
        outage = None
        for attempt in self._attempts:
            job = _job_of(attempt)
            if outage is not None and FILE_MARK in attempt.job.payload:
                # Don't wait for the same storage again: the waits could add up to the timeout.
                job.end(outage)
                continue
            try:
                self._execution.decode(self._definition, attempt)
            except StorageUnavailable as error:
                job.end(outage := error)
            except BaseException as error:
                job.end(error)
            else:
                job.chunk = self.jobs
                self.jobs.append(job)

    async def adecode(self) -> None:
        """Like ``decode``, without blocking the event loop on a file storage."""
        if any(FILE_MARK in attempt.job.payload for attempt in self._attempts):
            await asyncio.to_thread(self.decode)
        else:
            self.decode()

    @property
    def decoded(self) -> list[Attempt]:
        """The attempts of ``jobs``, until the handler is called."""
        return [attempt for attempt in self._attempts if _job_of(attempt).outcome is None]

    def enter(self) -> None:
        """Make the first job the running job of the thread or task, and activate its language."""
        # All jobs of a chunk have the same language: see claim/chunks.py.
        activate_language(self._attempts[0].job.meta)
        if self.jobs:
            set_running_job(self.jobs[0])

    def end(
        self,
        result: Any,
        error: BaseException | None,
        classify: Callable[[JobDefinition, Attempt, BaseException], Ending],
        duration: float,
    ) -> list[AttemptEnd]:
        """Determine each attempt's outcome, and return the reports.

        A job that the handler completed or ended itself keeps that outcome. The others get the
        outcome of the call.

        Args:
            result: What the handler returned.
            error: What the handler raised, or None if it returned.
            classify: Turns an exception into an ending.
            duration: How long the handler took, in seconds.
        """
        self._execution.run_time.note(duration)
        self._attempts[0].is_out_of_memory = isinstance(error, MemoryError)
        error = returned_outcome(result) if error is None else error
        call_outcome = Completion(result) if error is None else error
        ends = []
        for attempt in self._attempts:
            attempt.seconds = duration
            job = _job_of(attempt)
            # The handler's log records were all attributed to the first job.
            set_captured_log(job, captured_log(self.jobs[0]) if self.jobs else None)
            outcome = call_outcome if job.outcome is None else job.outcome
            ending, raised = None, None
            if isinstance(outcome, Completion):
                self.outcomes.append((attempt, self._execution.success(attempt, outcome.result)))
            else:
                ending, raised = classify(self._definition, attempt, outcome), outcome
                self.outcomes.append((attempt, ending))
            ends.append(AttemptEnd(self._definition, job, ending, raised, duration))
        return ends


def _job_of(attempt: Attempt) -> ChunkedJob:
    # context_of() creates a ChunkedJob for every job with a chunk handler.
    assert isinstance(attempt.context, ChunkedJob)  # noqa: S101
    return attempt.context
