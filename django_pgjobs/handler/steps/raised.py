"""The failures that an attempt's steps have raised, and what becomes of each.

Suppose that the step "charge" raises CardDeclined. That is a *failure* of the step:

- If the handler catches it, and then calls another step or returns, it has *continued past* the
  failure. The failure is then *recorded* as the step's outcome, and every replay raises it again.
- If the failure ends the handler instead, the next attempt runs "charge" again.

A failure is *final* if retrying the job is pointless: the step has used its own ``max_attempts``,
or the failure is recorded. Exceptions are compared by ``id()``, because they may define ``==``.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum, auto

from ...outcomes import Retry, Snooze, is_error_or_outcome
from ...store.steps.step_marks import mark_fatal
from ...store.steps.step_rows import Step
from ..errors import error_chain
from .records import Records
from .values import FAILED


class FailureState(Enum):
    """How far a failure has come in this attempt."""

    #: The handler has yet to receive it. Other branches may go first.
    RAISED = auto()
    #: The handler has received it, and may still continue past it or end with it.
    RECEIVED = auto()
    #: It is the step's outcome, which every replay raises again.
    RECORDED = auto()


@dataclass(slots=True)
class Failure:
    """An exception from a step's function, which this attempt has raised or replayed."""

    step: Step
    error: BaseException
    state: FailureState
    is_final: bool


class Failures:
    """The failures of one attempt.

    Attributes:
        by_name: Each failure, by the stored name of its step.
    """

    def __init__(self, records: Records) -> None:
        self.by_name: dict[str, Failure] = {}
        self._records = records

    def add(self, step: Step, error: BaseException, *, is_final: bool) -> None:
        """Note a failure that is about to be raised."""
        state = FailureState.RECORDED if step.result == FAILED else FailureState.RAISED
        self.by_name[step.name] = Failure(step, error, state, is_final)

    def with_error(self, error: object) -> list[Failure]:
        """Return the failures whose exception is this very object."""
        return [failure for failure in list(self.by_name.values()) if failure.error is error]

    def in_state(self, state: FailureState) -> list[Failure]:
        """Return the failures that are in one state, from the first to the latest."""
        return [failure for failure in list(self.by_name.values()) if failure.state is state]

    def received(self) -> list[Failure]:
        """Return the failures that the handler has received, and a replay wouldn't raise yet."""
        return self.in_state(FailureState.RECEIVED)

    def record(self, failures: list[Failure]) -> None:
        """Store failures so that every replay raises them again."""
        for failure in failures:
            self._records.save_failure(replace(failure.step, result=FAILED), failure.error)
            failure.state = FailureState.RECORDED
            failure.is_final = True

    def save_unreceived(self) -> None:
        """Store the failures that the handler hasn't received, for the next attempt to raise."""
        for failure in self.in_state(FailureState.RAISED):
            self._records.save_failure(
                failure.step, failure.error, is_held=True, is_final=failure.is_final
            )

    def have_caused(self, error: BaseException) -> bool:
        """Return whether the handler's ``error`` is a step's failure, or was caused by one."""
        if select_causes(self.received(), error):
            return True
        # A recorded failure counts only as the error itself, or as its direct cause.
        return bool(self.with_error(error) or self.with_error(error.__cause__))

    def is_final(
        self, error: BaseException | None, causes: list[Failure], *, is_interrupted: bool
    ) -> bool:
        """Return whether the handler's ``error`` is a final failure, or wraps one.

        Args:
            causes: The failures that led to it, and weren't recorded yet when the handler ended.
            is_interrupted: The handler was stopped before it could react to them.
        """
        raised = error.exceptions if isinstance(error, BaseExceptionGroup) else (error,)
        raised_ids = set(map(id, raised))
        if error is not None and not (is_interrupted or isinstance(error, Retry)):
            # The handler may have wrapped a failure in an error of its own.
            raised_ids.add(id(error.__cause__))
            raised_ids |= {id(failure.error) for failure in causes}
        return any(
            failure.is_final and id(failure.error) in raised_ids
            for failure in self.by_name.values()
        )

    def mark_fatal(self, error: BaseException | None) -> None:
        """Show operators which recorded failures have led to the handler's ``error``."""
        causes = select_causes(self.in_state(FailureState.RECORDED), error)
        if causes and is_error_or_outcome(error) and not isinstance(error, Snooze):
            self._records.mark(mark_fatal, [failure.step.name for failure in causes])


def select_causes(failures: list[Failure], error: BaseException | None) -> list[Failure]:
    """Return the failures that are ``error``, or among the exceptions that led to it."""
    cause_ids = set[int]() if error is None else set(map(id, error_chain(error)))
    return [failure for failure in failures if id(failure.error) in cause_ids]
