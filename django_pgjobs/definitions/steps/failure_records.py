"""The part of the journal that keeps track of failed steps, and stores their exceptions.

A *failure* is an exception from a step's function. To *record* it is to store it as the step's
outcome, so that every replay raises it again. journal.py decides when that happens.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from .raised import Failure
from .records import Records
from .values import FAILED


class FailureRecords(Records):
    """A base class of ``Journal``, which sets the two attributes below."""

    #: The failures that this attempt has raised or replayed, by the name of their step.
    _failures: dict[str, Failure]
    #: Whether a step, and not only a wait, has suspended the attempt.
    _has_paused_step: bool

    def _failures_with(self, error: object) -> list[Failure]:
        """Return the failures whose exception is this very object."""
        return [failure for failure in list(self._failures.values()) if failure.error is error]

    def _unrecorded_failures(self) -> list[Failure]:
        """Return the failures that the handler has received, and a replay wouldn't raise yet."""
        failures = list(self._failures.values())
        return [
            failure
            for failure in failures
            if failure.has_reached_handler and failure.step.result is None
        ]

    def _hold_failures(self) -> None:
        """Store the failures that the handler hasn't received, for the next attempt to raise."""
        for failure in self._failures.values():
            if not (failure.has_reached_handler or failure.step.result):
                self.save_failure(
                    failure.step, failure.error, is_held=True, is_final=failure.is_final
                )

    def _replay_early(self) -> None:
        """Resume a suspended job at once if a part of a recorded exception couldn't be stored.

        If the handler needs the missing part, its replay then fails now, not after the wait.
        """
        # Resuming early is harmless for a wait, which keeps its deadline. A step that has
        # suspended the job would lose its backoff.
        if self._has_partial_failure and self._suspension and not self._has_paused_step:
            self._suspension.delay = timedelta(0)

    def _record_failures(self, failures: list[Failure]) -> None:
        """Store failures so that every replay raises them again."""
        for failure in failures:
            step = replace(failure.step, result=FAILED)
            self.save_failure(step, failure.error)
            failure.step = step
            failure.is_final = True
