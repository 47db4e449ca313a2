"""Chunks: the jobs that one call of a batch handler gets, and how each of them ends."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from ...definitions.chunks import ChunkedJob, Completion
from ...definitions.context import set_running_job
from ...definitions.definition import JobDefinition
from ...definitions.languages import activate_language
from ...definitions.payload_files import FILE_MARK
from ...exceptions import StorageUnavailable
from ...store.finish import Ending, Success
from ..attempts import Attempt
from .reporting import AttemptEnd
from .steps import Steps

#: An attempt that has ended, and how.
Ended = tuple[Attempt, Success | Ending]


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
