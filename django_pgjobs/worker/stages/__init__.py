"""Stages: what the features do between a claim and the start of its jobs, and when jobs finish.

Each stage is a function in the file of its feature. It is called once for a whole claim or batch
of outcomes, and sends no statement for a plain job. To add a rule, write such a function, and call
it below. Its argument types are in ``interface.py``. For an example, see ``children.py``, which
reads the jobs' meta and cancels some of them.
"""

from __future__ import annotations

from . import (
    batches,
    breakers,
    children,
    debounce,
    declarations,
    dependents,
    expiry,
    hooks,
    limits,
    replacement,
    reporting,
    steps,
    throttle,
)
from .interface import Connection, FinishContext, PendingClaim, PendingEnding, RecordedAttempt


def check_claim(claim: PendingClaim) -> None:
    """Decide which of the claimed jobs must not start.

    A stage either refuses a job, which blocks it at a gate, or drops it from the claim and then
    cancels it.
    """
    children.cancel_missed_children(claim)
    batches.cancel_late_members(claim)
    expiry.cancel_late_retries(claim)
    # This imports the modules of jobs that aren't registered yet, so it precedes every stage that
    # reads a declaration.
    declarations.apply(claim)
    replacement.refuse_superseded(claim)
    hooks.wait_for_hooks(claim)
    breakers.check_keyed_breakers(claim)
    claim.integrations.check(claim)
    # Last, so that no job takes a permit and is then refused.
    limits.check_groups_and_limits(claim)


def settle_claim(claim: PendingClaim) -> None:
    """Act on the result, once the jobs that don't start are blocked or pending again."""
    debounce.update_arguments(claim)
    steps.note_workflows(claim)
    throttle.begin_successor_periods(claim)


def before_write(
    finish_context: FinishContext, connection: Connection, endings: list[PendingEnding]
) -> None:
    """Prepare the endings (outcomes other than success). If their write fails, this runs again."""
    # Before the write, which frees the attempts' permits.
    limits.close_exhausted(finish_context, connection, endings)
    limits.refund_unstarted(connection, endings)
    breakers.judge_failures(finish_context, endings)
    finish_context.integrations.before_write(finish_context, connection, endings)


def after_write(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Act on recorded outcomes.

    These stages get no connection. A failed statement would make the finisher retry the batch,
    and count and report its attempts twice.
    """
    dependents.note_gates(recorded)
    reporting.report(finish_context, recorded)
    finish_context.integrations.after_write(finish_context, recorded)
    breakers.count_calls(finish_context, recorded)
    reporting.measure(finish_context, recorded)
