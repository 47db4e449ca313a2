"""The two kinds of exceptions that steps raise during an attempt. journal.py describes both."""

from __future__ import annotations

from dataclasses import dataclass

from ...store.steps import Step


@dataclass(slots=True)
class Failure:
    """A step's failure in this attempt. It is recorded once ``step.result`` is set."""

    step: Step
    error: BaseException
    # Retrying the job is pointless: the step has used its own attempts, or the error is recorded.
    is_final: bool
    has_reached_handler: bool = False


@dataclass(frozen=True, slots=True)
class Halt:
    """The exception that halts the attempt, and the step that raised it."""

    error: BaseException
    step_name: str
