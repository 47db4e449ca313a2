"""Batch handlers: one call of a function for many jobs, each of which ends in its own way."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from .context import JobContext


@dataclass(slots=True)
class Completion:
    """A success that the handler has reported of one job, with its result."""

    result: Any


# eq=False: compared and hashed as a JobContext. Comparing ``chunk`` would recurse.
@dataclass(slots=True, kw_only=True, eq=False)
class ChunkedJob(JobContext):
    """One of the jobs that a handler of ``@job(chunk=…)`` gets: a JobContext that it can end.

    What the handler does not end is completed when it returns, and fails with what it raises.

    Attributes:
        chunk: all jobs of the call. For middleware, which gets the first of them.
    """

    chunk: list[ChunkedJob] = field(default_factory=list, repr=False)
    _outcome: Completion | BaseException | None = field(default=None, repr=False)

    def complete(self, result: Any = None) -> None:
        """Complete this job, whatever becomes of the others.

        Args:
            result: kept with the job, as if its own handler had returned it.
        """
        self._outcome = Completion(result)

    def end(self, error: BaseException) -> None:
        """End this job as if its own handler had raised ``error``, and go on with the others.

        Args:
            error: any exception, or ``Retry``, ``Snooze`` or ``Cancel``.

        Raises:
            TypeError: it is no exception.
        """
        if not isinstance(error, BaseException):
            raise TypeError(
                f"end() takes an exception, such as Retry() or Cancel(), not {error!r}."
            )
        self._outcome = error

    @property
    def outcome(self) -> Completion | BaseException | None:
        """How the handler has ended it last; None if it has not. For the worker."""
        return self._outcome
