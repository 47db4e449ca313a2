"""Chunks: one handler call processes many jobs, each with its own outcome."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NoReturn

from ..exceptions import StepError
from ..outcomes import returned_outcome
from .context import JobContext


@dataclass(slots=True)
class Completion:
    """Marks one job of a chunk as completed, with its result."""

    result: Any


# eq=False: compared and hashed as a JobContext. Comparing ``chunk`` would recurse.
@dataclass(slots=True, kw_only=True, eq=False)
class ChunkedJob(JobContext):
    """One job in the list that a ``@job(chunk=…)`` handler receives.

    It is a JobContext whose outcome the handler can set. Jobs without an outcome are completed
    when the handler returns, or fail with its exception when it raises.

    Attributes:
        chunk: all jobs in this call. Useful for middleware, which receives only the first job.
    """

    chunk: list[ChunkedJob] = field(default_factory=list, repr=False)
    _outcome: Completion | BaseException | None = field(default=None, repr=False)

    def _open_journal(self) -> NoReturn:
        raise StepError(f"{self.name} runs in chunks, so it can't use steps or waits.")

    def complete(self, result: Any = None) -> None:
        """Complete this job with ``result``, regardless of what happens to the others."""
        self._outcome = returned_outcome(result) or Completion(result)
        self._timeout_extension.note_progress()

    def end(self, error: BaseException) -> None:
        """Finish this job as if its handler had raised ``error``. The others are not affected.

        ``error`` is any exception instance, including ``Retry``, ``Snooze`` and ``Cancel``.
        Anything else raises TypeError.
        """
        if not isinstance(error, BaseException):
            raise TypeError(
                f"end() takes an exception, such as Retry() or Cancel(), not {error!r}."
            )
        self._outcome = error
        self._timeout_extension.note_progress()

    @property
    def outcome(self) -> Completion | BaseException | None:
        """The outcome that the handler set last, or None. Used by the worker."""
        return self._outcome
