"""Steps around a handler call, for one attempt or a chunk: arguments, result and measurement."""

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
from ...definitions.attempts.context import set_running_job
from ...definitions.attempts.errors import message_of
from ...definitions.attempts.languages import activate_language
from ...definitions.attempts.middleware import GetResult
from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import JobInterrupted, NewerPayload, StorageUnavailable, UnknownJob
from ...store.finish import Ending, Success
from ..attempts import Attempt
from ..capacity import RunTime
from .endings import classify, for_newer_code
from .reporting import AttemptEnd, has_audience, log

#: An attempt that has ended, and how.
Ended = tuple[Attempt, Success | Ending]


class Steps:
    """The steps that sync and async execution have in common.

    Args:
        registry: of definitions.
        run_time: records how long handlers take.
        max_result_bytes: limit of a result's JSON text.
        chain: of middleware, around each handler; None for none.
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

    def _enter(self, attempt: Attempt) -> None:
        """Make an attempt that of this thread or task, with its language."""
        set_running_job(attempt.context)
        activate_language(attempt.job.meta)

    def decode(self, definition: JobDefinition, attempt: Attempt) -> None:
        """Decode the arguments and start the clock of one job, which may be in a chunk.

        Raises:
            NewerPayload: only newer code knows what they mean.
            UndecodablePayload: they cannot be decoded.
            EncryptionKeyMissing: they are encrypted with a key of others.
            StorageUnavailable: their files cannot be read now.
            JobInterrupted: the worker has released the job meanwhile.
        """
        job = attempt.job
        if job.payload_version > definition.payload_version:
            raise NewerPayload(
                f"The arguments of {job.job_name} have version {job.payload_version}, and this "
                f"process knows {definition.payload_version}."
            )
        arguments = read_arguments(job.payload, job_name=job.job_name, tenant_id=job.tenant_id)
        attempt.context.arguments = definition.upcasted(arguments, job.payload_version)
        attempt.context.begin(definition.timeout, definition.progress_timeout)
        if not attempt.begin():
            raise JobInterrupted("The job was released before its handler was called.")

    def success(self, attempt: Attempt, result: Any) -> Success:
        """Return the outcome of an attempt whose handler has returned ``result``."""
        job = attempt.job
        text = None if result is None else self._encode(attempt, result)
        success = Success(job.id, job.fence_token, text)
        if attempt.context.log is not None:
            success.log = attempt.context.log.text(has_failed=False)
        return success

    def own_outcome(self, attempt: Attempt) -> Success | Ending | None:
        """Return how a chunk's handler that is still running has ended this job, if it has."""
        outcome = attempt.context.outcome if isinstance(attempt.context, ChunkedJob) else None
        if outcome is None:
            return None
        if isinstance(outcome, Completion):
            return self.success(attempt, outcome.result)
        return classify(self._registry.get(attempt.job.job_name), attempt, outcome)

    def _encode(self, attempt: Attempt, result: Any) -> str:
        # The work is done: a result that cannot be kept must not make it run again.
        try:
            return encode_result(result, max_bytes=self._max_result_bytes)
        except BaseException as error:  # also of a method of what it returned
            reason = message_of(error)
            log(
                logging.ERROR,
                "The result was not kept: %s id=%s name=%s",
                reason,
                attempt.job.id,
                attempt.job.job_name,
            )
            return encode_unkept(reason)

    def _succeed(
        self, definition: JobDefinition, attempt: Attempt, began: float
    ) -> AttemptEnd | None:
        """Measure an attempt that has just succeeded; return it if somebody wants to know."""
        self.run_time.note(duration := perf_counter() - began)
        attempt.seconds = duration
        if not has_audience():
            return None
        return AttemptEnd(definition, attempt.context, None, None, duration)

    def _fail(
        self,
        definition: JobDefinition,
        attempt: Attempt,
        ending: Ending,
        error: BaseException,
        began: float,
    ) -> AttemptEnd:
        """Measure an attempt that has just ended by an error; return it for the report."""
        self.run_time.note(duration := perf_counter() - began)
        attempt.seconds = duration
        attempt.lacks_memory = isinstance(error, MemoryError)
        return AttemptEnd(definition, attempt.context, ending, error, duration)

    def _unknown(self, attempt: Attempt) -> Ending:
        return for_newer_code(
            attempt,
            f"{UnknownJob.__module__}.{UnknownJob.__qualname__}",
            self._registry.explain_missing(attempt.job.job_name),
        )


class Chunk:
    """The attempts of one call.

    One whose arguments cannot be decoded fails by itself: the handler does not see it.

    Args:
        steps: of single attempts.
        definition: of all of them.
        attempts: in the order in which they were claimed.

    Attributes:
        jobs: for the handler.
        outcomes: of the attempts, after the end.
    """

    def __init__(
        self, steps: Steps, definition: JobDefinition, attempts: Sequence[Attempt]
    ) -> None:
        self._steps = steps
        self._definition = definition
        self._attempts = attempts
        self.jobs: list[ChunkedJob] = []
        self.outcomes: list[Ended] = []

    def decode(self) -> None:
        """Decode the arguments of each job, and so fill ``jobs``."""
        outage = None
        for attempt in self._attempts:
            job = _job_of(attempt)
            if outage is not None and FILE_MARK in attempt.job.payload:
                # Each would wait as long for the storage, and all together run into the timeout.
                job.end(outage)
                continue
            try:
                self._steps.decode(self._definition, attempt)
            except StorageUnavailable as error:
                job.end(outage := error)
            except BaseException as error:
                job.end(error)
            else:
                job.chunk = self.jobs
                self.jobs.append(job)

    async def adecode(self) -> None:
        """As ``decode``, in an event loop, which must not wait for a storage."""
        if any(FILE_MARK in attempt.job.payload for attempt in self._attempts):
            await asyncio.to_thread(self.decode)
        else:
            self.decode()

    def enter(self) -> None:
        """Make the first job that of this thread or task, with its language."""
        # It is the same for all of them: see claim/chunks.py.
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
        """End each attempt as the handler has said of it, or else as the call has ended.

        Args:
            result: that the handler returned.
            error: that it raised instead; None if it returned.
            classify: returns the ending of an attempt by its error.
            duration: seconds that the handler took.

        Returns:
            Each end, for the report.
        """
        self._steps.run_time.note(duration)
        self._attempts[0].lacks_memory = isinstance(error, MemoryError)
        of_call = Completion(result) if error is None else error
        ends = []
        for attempt in self._attempts:
            attempt.seconds = duration
            job = _job_of(attempt)
            # They have logged together.
            job.log = self.jobs[0].log if self.jobs else None
            outcome = of_call if job.outcome is None else job.outcome
            ending, raised = None, None
            if isinstance(outcome, Completion):
                self.outcomes.append((attempt, self._steps.success(attempt, outcome.result)))
            else:
                ending, raised = classify(self._definition, attempt, outcome), outcome
                self.outcomes.append((attempt, ending))
            ends.append(AttemptEnd(self._definition, job, ending, raised, duration))
        return ends


def _job_of(attempt: Attempt) -> ChunkedJob:
    # context_of has made it for the jobs of such a definition.
    assert isinstance(attempt.context, ChunkedJob)  # noqa: S101
    return attempt.context
