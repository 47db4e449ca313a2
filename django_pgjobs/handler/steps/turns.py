"""Whose turn it is among the concurrent steps and waits of an async handler.

``Turns`` decides the order, and branches.py delivers the outcomes in it. Names are stored names.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from ...store.steps.step_rows import Step
from . import branches
from .branches import Deferred, Rank, current_branch


class Turns:
    """What a replay has yet to catch up with, before anything new may happen.

    Args:
        max_steps: No stored result has a later turn than this.

    Attributes:
        undecided_waits: The waits that may be over, and have yet to end or suspend the job.
    """

    def __init__(self, max_steps: int) -> None:
        self.undecided_waits: set[str] = set()
        self._max_steps = max_steps
        # The finished steps that the handler has yet to replay, numbered as they finished.
        self._steps_to_replay: dict[str, int] = {}
        # The steps that earlier attempts have left without a result or an error, until they end.
        self._interrupted_steps: set[str] = set()
        # Numbers the results of new steps as they finish.
        self._new_results = itertools.count()

    def load(self, steps: Sequence[Step]) -> None:
        """Note the stored steps and waits that the handler has yet to reach."""
        finished = [step for step in steps if step.result and not step.stopped_early]
        self._steps_to_replay = {step.name: index for index, step in enumerate(finished)}
        self._interrupted_steps = {
            step.name for step in steps if step.is_unfinished and step.error is None
        }
        self.undecided_waits |= {
            step.name for step in steps if step.kind != "step" and step.result is None
        }

    def note_delivered(self, name: str) -> None:
        """Note that the handler gets the result or the failure of a step or a wait."""
        self._steps_to_replay.pop(name, None)
        self._interrupted_steps.discard(name)

    def rank_result(self, name: str) -> Rank:
        """Return the rank that decides when the handler gets a call's result."""
        if (index := self._steps_to_replay.get(name)) is not None:
            return Rank(branches.STORED_RESULT, turn=index)
        turn = next(self._new_results)
        if name in self._interrupted_steps:
            # It has not waited for the stored results, but comes after them, as in a replay.
            return Rank(branches.STORED_RESULT, turn=self._max_steps + turn)
        return Rank(branches.NEW_RESULT, turn=turn)

    def defer_start(self, step: Step) -> None:
        """In an async handler, let stored outcomes go first, and before a step also the waits."""
        branch = current_branch.get()
        # An interrupted step doesn't wait, because another outcome might end its branch.
        if branch is None or step.name in self._interrupted_steps:
            return
        is_step = step.kind == "step"
        is_behind = self._steps_to_replay or self._interrupted_steps
        if not branch.may_defer_start:
            if is_step:
                # The handler has passed these by, so later steps need not wait for them.
                self.undecided_waits.clear()
        elif is_behind or (is_step and self.undecided_waits):
            branch.may_defer_start = False
            raise Deferred(Rank(branches.DEFERRED_STEP if is_step else branches.DEFERRED_WAIT))
