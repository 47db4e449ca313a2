"""The part of the journal that keeps track of failed steps, and stores their exceptions.

A *failure* is an exception from a step's function. To *record* it is to store it as the step's
outcome, so that every replay raises it again. journal.py does that once the handler has *continued
past* the failure: it has caught it, and then called another step or returned.

A failure is *final* if retrying the job is pointless: the step has used its own ``max_attempts``,
or the failure is recorded. Exceptions are compared by ``id()``, because they may define ``==``.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import NoReturn

from django.db import Error

from ...definitions.gates.exhaustion import find_limit_exhausted
from ...exceptions import LeaseLost
from ...outcomes import Retry, Snooze
from ...store.step_marks import mark_fatal, mark_replayed
from ...store.steps import Step
from ..errors import error_chain
from .failures import rebuild_with_stand_in
from .raised import Failure
from .records import Records
from .values import FAILED


def ids_in_chain(error: BaseException | None) -> set[int]:
    """Return the ``id()`` of an exception, and those of the exceptions that led to it."""
    return set() if error is None else set(map(id, error_chain(error)))


class FailureRecords(Records):
    """A base class of ``Journal``, which sets the attributes below."""

    #: The names of the steps that this attempt has entered, and so may not enter again.
    _used_names: set[str]
    #: The failures that this attempt has raised or replayed, by the name of their step.
    _failures: dict[str, Failure]
    #: Whether a step, and not only a wait, has suspended the attempt.
    _is_suspended_by_step: bool

    def fail(self, step: Step, error: BaseException, *, is_final: bool) -> NoReturn:
        """Raise the failure of a step, which the handler may catch and continue past."""
        self._failures[step.name] = Failure(step, error, is_final)
        raise error

    def last_failure(self) -> BaseException | None:
        """Return the latest failure that the handler has received and not continued past."""
        failures = self._unrecorded_failures()
        return failures[-1].error if failures else None

    def forget_start(self, step: Step, error: BaseException | None) -> Step:
        """Let a step that runs at most once start again, if ``error`` is a snooze."""
        # A LimitExhausted is a Snooze too, and may be inside an exception group.
        if step.is_started and error and isinstance(find_limit_exhausted(error) or error, Snooze):
            return self.open(replace(step, is_started=False))
        return step

    def _raise_stored_failure(self, step: Step) -> None:
        """Raise a step's recorded failure, or one that the last attempt's handler never got."""
        stored_error = self.decrypt(step.name, step.error or "{}")
        # _save_unreceived_failures() sets "is_held".
        if step.result == FAILED or stored_error.get("is_held"):
            error, substitute_class = rebuild_with_stand_in(stored_error)
            # If the error's class isn't loaded, a base class is raised. Tell operators which.
            if substitute_class != step.replayed_as:
                self.mark(mark_replayed, step.name, substitute_class)
            self.fail(step, error, is_final=stored_error.get("is_final", True))

    def _comes_from_step(self, error: BaseException) -> bool:
        """Return whether the handler's ``error`` is a step's failure, or was caused by one."""
        cause_ids = ids_in_chain(error)
        if any(id(failure.error) in cause_ids for failure in self._unrecorded_failures()):
            return True
        # A recorded failure counts only as the error itself, or as its direct cause.
        return bool(self._failures_with(error) or self._failures_with(error.__cause__))

    def _is_final_failure(
        self,
        error: BaseException | None,
        cause_ids: set[int],
        unrecorded: list[Failure],
        *,
        is_interrupted: bool,
    ) -> bool:
        """Return whether the handler's ``error`` is a final failure, or wraps one.

        Args:
            cause_ids: The result of ``ids_in_chain(error)``.
            unrecorded: The failures that weren't recorded yet when the handler ended.
            is_interrupted: The handler was stopped before it could react to them.
        """
        raised = error.exceptions if isinstance(error, BaseExceptionGroup) else (error,)
        raised_ids = set(map(id, raised))
        if error is not None and not (is_interrupted or isinstance(error, Retry)):
            # The handler may have wrapped a failure in an error of its own.
            unrecorded_ids = {id(failure.error) for failure in unrecorded}
            raised_ids.add(id(error.__cause__))
            raised_ids |= cause_ids & unrecorded_ids
        return any(
            failure.is_final and id(failure.error) in raised_ids
            for failure in self._failures.values()
        )

    def _mark_fatal_failures(self, error: BaseException | None, cause_ids: set[int]) -> None:
        """Show operators which recorded failures have led to the handler's ``error``."""
        names = [
            failure.step.name
            for failure in self._failures.values()
            if failure.step.result == FAILED and id(failure.error) in cause_ids
        ]
        if names and isinstance(error, Exception) and not isinstance(error, Snooze):
            self.mark(mark_fatal, names)

    def _save_for_display(self, failures: list[Failure], error: BaseException | None) -> None:
        """Store the errors for operators to see. A replay runs these steps again."""
        # These writes only show which step failed, so their errors must not replace the step's.
        with suppress(Error, LeaseLost):
            for failure in failures:
                step = self.forget_start(failure.step, error)
                self.save_failure(replace(step, retries=0), failure.error)
                # Middleware may call the handler again.
                self._used_names.discard(failure.step.name)
                failure.has_reached_handler = False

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

    def _save_unreceived_failures(self) -> None:
        """Store the failures that the handler hasn't received, for the next attempt to raise."""
        for failure in self._failures.values():
            is_recorded = bool(failure.step.result)
            if not failure.has_reached_handler and not is_recorded:
                self.save_failure(
                    failure.step, failure.error, is_held=True, is_final=failure.is_final
                )

    def _resume_at_once_if_partial(self) -> None:
        """Resume a suspended job at once if a part of a recorded exception couldn't be stored.

        If the handler needs the missing part, its replay then fails now, not after the wait.
        """
        # Resuming early is harmless for a wait, which keeps its deadline. A step that has
        # suspended the job would lose its backoff.
        if self._has_partial_failure and self._suspension and not self._is_suspended_by_step:
            self._suspension.delay = timedelta(0)

    def _record_failures(self, failures: list[Failure]) -> None:
        """Store failures so that every replay raises them again."""
        for failure in failures:
            step = replace(failure.step, result=FAILED)
            self.save_failure(step, failure.error)
            failure.step = step
            failure.is_final = True
