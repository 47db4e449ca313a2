"""The order of a replay: it begins nothing new before it has reached the job's last stored step.

Suppose that a deploy renames the step "charge" to "pay". A job that has charged would pay too. But
its replay comes to "pay" while "charge" is still *ahead*, so the attempt fails instead.

A *patch* is the stored answer of ``context.patched()``, which lets such a job keep its old path.
It is stored beside the steps, but says nothing about how far the job has got.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from ...exceptions import StepOrderError
from ...store.steps.step_rows import PATCH, Step

if TYPE_CHECKING:
    from .journal import Journal


def check_order(journal: Journal, new_step: Step) -> StepOrderError | None:
    """Return the error of a new step or wait that would begin before a stored one."""
    context = journal.context
    # Branches reach their steps in any order, even if the code is unchanged.
    if new_step.is_parallel:
        return None
    is_async = journal.branches is not None
    blocking = [
        step
        for step in _list_ahead(journal)
        if _blocks(step, is_async=is_async) and not context._is_skipped(step.name)  # noqa: SLF001
    ]
    # A handler with a checkpoint leaves out its earlier steps on purpose.
    if not blocking or context.cursor is not None:
        return None
    last = max(blocking, key=lambda step: step.position)
    return StepOrderError(
        f"Job {context.id} came to the new step {new_step.name!r} before its stored step "
        f"{last.name!r}. The new step didn't run, because it might repeat or undo work. No "
        "on_failure hook runs. If the code has changed, roll it back, or put the change under "
        "`if context.patched(…)`. Otherwise, read rows and the time in a step, so that each "
        "replay takes the same path."
    )


def _blocks(step: Step, *, is_async: bool) -> bool:
    """Return whether a replay must reach this stored step before it begins a new one."""
    is_open_wait = step.kind != "step" and step.result is None
    may_be_parallel = is_async if step.is_parallel is None else step.is_parallel
    # A redrive from an earlier step keeps an unreached one, but deletes those on the way to it.
    return not (is_open_wait or may_be_parallel or step.is_unreached)


def answer_patch(journal: Journal, name: str) -> bool:
    """Return whether the job first got here with code that asks, and store that answer."""
    patch = journal.enter_patch(name)
    if patch.result is None:
        is_past = bool(_list_ahead(journal)) or (patch.is_parallel and _has_other_branch(journal))
        patch = journal.records.finish(patch, json.dumps(not is_past))
    return bool(journal.records.read(patch))


def _list_ahead(journal: Journal) -> list[Step]:
    """Return the stored steps and waits that come after all those that the replay has reached."""
    steps = [step for step in journal.records.list_steps() if step.kind != PATCH]
    furthest = max((step.position for step in steps if step.name in journal.reached), default=0)
    return [step for step in steps if step.position > furthest]


def _has_other_branch(journal: Journal) -> bool:
    """Return whether a branch has stored steps to replay, although another one is further."""
    return any(
        step.kind != PATCH and step.is_parallel is not False and step.name not in journal.reached
        for step in journal.records.list_steps()
    )
