"""What a workflow's attempt means for circuit breakers, rate limits and statistics."""

from __future__ import annotations

from dataclasses import replace

from ...outcomes import suspension_in
from ...states import Outcome
from ...store.finish import Ending
from ..attempts import Attempt


def with_steps(ending: Ending, attempt: Attempt, error: BaseException) -> Ending:
    """Add what the attempt's steps did, and tell a suspension from a snooze."""
    if (journal := attempt.context._journal) is None:
        return ending
    pause = suspension_in(error) if ending.outcome is Outcome.SNOOZED else None
    retries_step = pause is not None and journal.failed_steps > 0
    return replace(
        ending,
        is_suspension=pause is not None and not retries_step,
        finished_steps=journal.finished_steps,
        retries_step=retries_step,
    )
