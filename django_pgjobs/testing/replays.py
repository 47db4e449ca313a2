"""Interrupt a handler between its steps: simulate a crash, or replay it and check its path.

This implements ``run_jobs(crash_after_step=…)`` and ``run_jobs(replay_steps=True)``. A *journal*
is the object that runs and records the steps of one attempt. Each option is a hook that it calls.

Suppose that a handler has recorded step "charge", and is about to begin step "ship". ``Replay``
suspends the job, and notes both names in a ``Stop``. The job is then replayed from the top, and
must again go from "charge" to "ship". If it begins another step instead, that is a *detour*.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import NoReturn

from ..handler.context import JobContext, has_seen_stop
from ..handler.steps.journal import Journal, JournalHook
from ..store.steps.step_rows import Step


@dataclass
class Crash(JournalHook):
    """Simulates a crash by suspending the job as soon as ``last_step`` is recorded."""

    last_step: str | None
    has_happened: bool = False

    def after_record(self, journal: Journal, step: Step) -> None:
        if step.name == self.last_step:
            self.has_happened = True
            journal.forget_failures()
            journal.suspend(step.name, timedelta(0))


@dataclass(frozen=True, slots=True)
class Stop:
    """Where a handler was suspended for its replay.

    Attributes:
        after: The step that it had just recorded.
        before: The step or wait that it had reached, or None if it had returned.
        is_parallel: It has concurrent branches, of which any may go first in the replay.
    """

    after: str
    before: str | None
    is_parallel: bool

    def explain(self, context: JobContext, instead: str) -> str:
        """Say how a replay has differed, and what to do."""
        expected = "returned" if self.before is None else f"went on to {self.before!r}"
        return (
            f"A replay of {context.name} took another path. After step {self.after!r}, the "
            f"handler {expected}, but its replay {instead}. Read rows, the time and random values "
            "in a step, so that each replay gets the same ones."
        )


class Replay(JournalHook):
    """Suspends the job after each step, as a deploy would.

    Attributes:
        stop: Where this hook has suspended the job, or None if it hasn't.
        detour: The step or wait that this replay began instead of the ``expected`` one.
    """

    def __init__(self, expected: Stop | None) -> None:
        self.stop: Stop | None = None
        self.detour: str | None = None
        self._expected = expected
        # The name of the step that this attempt has recorded last, if any.
        self._last_recorded_step: str | None = None

    def after_record(self, journal: Journal, step: Step) -> None:
        # A wait has another kind.
        if step.kind == "step":
            self._last_recorded_step = step.name

    def before_begin(self, journal: Journal, step: Step) -> None:
        """Before a new step or wait, suspend if it is a detour, or if a step was just recorded."""
        # Only the replay's first new step or wait has to be the expected one.
        expected = self._expected
        self._expected = None
        if expected and not expected.is_parallel and step.name != expected.before:
            self.detour = step.name
            journal.suspend(step.name, timedelta(0))
        if self._last_recorded_step is not None:
            self._suspend(journal, self._last_recorded_step, step.name)

    def after_return(self, journal: Journal) -> None:
        """When the handler returns after recording a step, suspend it for one more replay."""
        # Don't replay a job whose cancellation the journal or the handler has noticed.
        is_cancelled = journal.records.is_cancel_requested or has_seen_stop(journal.context)
        if self._last_recorded_step is not None and not is_cancelled:
            self._suspend(journal, self._last_recorded_step, None)

    def _suspend(self, journal: Journal, after: str, before: str | None) -> NoReturn:
        """Remember where the handler was, and suspend the job without a delay."""
        is_parallel = journal.branches is not None and journal.branches.is_concurrent
        self.stop = self.stop or Stop(after, before, is_parallel)
        journal.suspend(before or after, timedelta(0), by_step=True)


def find_difference(
    context: JobContext, expected: Stop, detour: str | None, *, has_returned: bool
) -> str | None:
    """Describe how a replay has left the path of the attempt before it, or return None."""
    journal = context._journal
    if detour := detour or (journal.refused_step if journal else None):
        return expected.explain(context, f"went on to {detour!r}")
    if expected.before is None:
        is_same = has_returned
    else:
        # ``reached`` has the names of all steps and waits that the replay has called.
        is_same = journal is not None and expected.before in journal.reached
    # With concurrent branches, another branch may have ended the replay first.
    if is_same or (expected.is_parallel and not has_returned):
        return None
    return expected.explain(context, "returned" if has_returned else "ended before that")
