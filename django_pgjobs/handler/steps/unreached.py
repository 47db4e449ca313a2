"""Notice that a handler has returned without reaching a step that an earlier attempt left open.

For example, the step "ship" fails, and the retry returns early because the order is now marked as
paid. The job would complete without shipping. So it is dead instead.
Waits don't count: a handler may return early after one, and a deploy may remove one.

A step is *open* if it was stored without an outcome, because it failed or was postponed. The
*journal* has the steps of this attempt, and is None until the handler calls a step or a wait.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from django.db import Error, connections

from ...exceptions import StepError
from ...store.steps.step_marks import mark_unreached
from ...store.steps.step_rows import Step, read_steps
from ..persistence import is_in_transaction, retry_through_outage
from ..timeouts import has_timed_out

if TYPE_CHECKING:
    from ..context import JobContext

T = TypeVar("T")

logger = logging.getLogger("django_pgjobs.worker")

_NAMES_SHOWN: Final = 3


def may_have_unreached_steps(context: JobContext) -> bool:
    """Return whether ``report_unreached_steps`` has work in a replay. This runs no query."""
    # A handler that was told to stop doesn't complete its job by returning.
    if context._has_seen_stop or has_timed_out(context):
        return False
    if context._journal is not None:
        return any(step.is_unfinished for step in context._journal.records.list_steps())
    # The handler may have returned before its first step.
    return context._has_steps  # noqa: SLF001


def report_unreached_steps(context: JobContext) -> None:
    """Mark the unfinished steps that a handler has not reached, after it has returned.

    Raises:
        StepError: There are such steps.
    """
    connection = connections[context.database]
    if is_in_transaction(connection):
        return
    if (journal := context._journal) is None:
        steps: Sequence[Step] = (
            _query_or_none(context, partial(read_steps, connection, context.id)) or []
        )
    else:
        steps = journal.records.list_steps()
    names = [
        step.name
        for step in steps
        if step.is_unfinished
        and not (journal and step.name in journal.reached)
        and not context._is_skipped(step.name)  # noqa: SLF001
    ]
    # Write the marks even without names, if an earlier attempt has left some to clear.
    if names or any(step.is_unreached for step in steps):
        key = context.id, context._fence_token
        _query_or_none(context, partial(mark_unreached, connection, *key, names))
    if names:
        context._has_unreached_step = True  # noqa: SLF001
        context._step_error = StepError(_explain(context.id, names))
        raise context._step_error


def _query_or_none(context: JobContext, query: Callable[[], T]) -> T | None:
    """Return None if a query fails. The handler has succeeded, so that must not fail the job."""
    try:
        return retry_through_outage(context, query)
    except Error as error:
        message = "The job could not be checked for unfinished steps: id=%s error=%s"
        logger.warning(message, context.id, type(error).__name__)
        return None


def _explain(job_id: int, names: list[str]) -> str:
    listed = ", ".join(map(repr, names[:_NAMES_SHOWN]))
    if len(names) > _NAMES_SHOWN:
        listed += f" and {len(names) - _NAMES_SHOWN} more"
    return (
        f"The handler of job {job_id} returned without reaching its unfinished step {listed}. "
        "No on_failure hook runs, because it could undo finished work. Change the code or the "
        "data so that the handler reaches the step, and retry the job. To prevent this, read rows "
        "that can change in a step. To end early on purpose, first call "
        "context.skip_unfinished_steps()."
    )
