"""The record that the stages of an enqueue pass along: a job, and what became of it.

An enqueue makes one *request* for each job, and passes them through the stages in pipeline.py. A
stage *resolves* a request by setting its result. Later stages skip the resolved requests.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from ..store.enqueue import NewJob
from ..store.execute import JobId
from .handles.enqueued import EnqueuedJob, Outcome, build_handle

T = TypeVar("T")


@dataclass(slots=True, eq=False)
class EnqueueRequest:
    """One job of an enqueue. Requests compare by identity, because a call may repeat a job.

    Attributes:
        job: the row to write. A stage may swap it for a copy, but never changes it in place,
            because the caller may enqueue a prepared job again.
        result: the new job, or the existing one that the caller gets instead. None until a stage
            has decided.
        needs_cancellation_check: the existing job may be about to end without doing its work, so
            keys/restarts.py has to check whether it is being cancelled, or waits for one that is.
    """

    job: NewJob
    result: EnqueuedJob | None = None
    needs_cancellation_check: bool = False

    @property
    def handle(self) -> EnqueuedJob:
        """The result, for code that runs after a stage has resolved the request."""
        if self.result is None:
            raise RuntimeError(f"No stage has resolved the enqueue of {self.job.job_name}.")
        return self.result

    def resolve(
        self, job_id: JobId, outcome: Outcome, *, needs_cancellation_check: bool = False
    ) -> None:
        """Set the job that the caller gets for this request."""
        self.result = build_handle(job_id, self.job, outcome)
        self.needs_cancellation_check = needs_cancellation_check


def unresolved(requests: Iterable[EnqueueRequest]) -> list[EnqueueRequest]:
    """Return the requests that have no result yet, which the next stage handles."""
    return [request for request in requests if request.result is None]


def clear_results(requests: Iterable[EnqueueRequest]) -> None:
    """Forget results that no longer hold, as after the rollback of a savepoint."""
    for request in requests:
        request.result = None
        request.needs_cancellation_check = False


def job_rows(requests: Iterable[EnqueueRequest]) -> list[NewJob]:
    """Return the rows to pass to a statement."""
    return [request.job for request in requests]


def at_position(sent: Sequence[T], position: int) -> T:
    """Return the input at a position that a statement has returned. SQL counts from 1."""
    return sent[position - 1]
