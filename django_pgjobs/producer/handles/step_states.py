"""A workflow's steps, as its handle shows them."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any

from ...adapters.pickles import unpickled_with_defaults
from ...conf import get_connection
from ...handler.steps.values import StepCipher
from ...shards import on_shard_of
from ...store.connections.failures import noting_failure

if TYPE_CHECKING:
    from ...models.steps import JobStep


@unpickled_with_defaults
@dataclass(frozen=True, slots=True)
class StepState:
    """A step or a wait of a workflow.

    Attributes:
        name: its name in the handler.
        kind: ``step``, ``sleep``, ``receive``, ``job``, ``batch``, or ``patch`` for the answer of
            ``patched()``.
        status: ``finished``, ``failed``, ``timed_out``, ``waiting`` (the job is suspended here),
            or ``unfinished`` (any other open wait, or a step that is known to have been called but
            has no outcome).
        started_at: when the job reached it.
        finished_at: None for an open wait, and for an unfinished step.
        deadline: the end of a sleep, the timeout of a wait, or the next try of a failed step.
        awaited_id: the job or batch that it waits for.
        result: what a step has returned, or the value of a message. Otherwise None.
        stopped_early: the step is stored as having seen a cancellation, so a redrive runs it
            again. A step that sees one now stores no result.
    """

    name: str
    kind: str
    status: str
    started_at: datetime
    finished_at: datetime | None
    deadline: datetime | None
    awaited_id: int | None
    result: Any = field(repr=False)
    stopped_early: bool = False


def read_step_states(job_id: int, **lookups: Any) -> list[StepState]:
    """Return the matching steps of a job, in the order in which it reached them."""
    # Models aren't loaded yet when this module is imported.
    from ...models.steps import steps_with_status  # noqa: PLC0415

    with on_shard_of(job_id), noting_failure(get_connection()):
        # Leave out a step that is only known to have been reached. It is stored so that replays
        # can be checked, and may have been postponed.
        steps = steps_with_status(job_id).exclude(
            kind="step", finished_at=None, started_generation=None, is_unstorable=None
        )
        return [_build_state(step, step.status) for step in steps.filter(**lookups)]


def _build_state(step: JobStep, status: str) -> StepState:
    result = None
    if step.result is not None and step.awaited_id is None:
        result = StepCipher(step.job_id, step.tenant_id).read(step.name, step.result)
    return StepState(
        name=step.name,
        kind=step.kind,
        status=status,
        started_at=step.started_at,
        finished_at=step.finished_at,
        deadline=step.deadline,
        awaited_id=step.awaited_id,
        result=result,
        stopped_early=bool(step.stopped_early),
    )
