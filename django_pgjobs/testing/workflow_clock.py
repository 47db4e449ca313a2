"""Move Python's clock for a workflow that ``advance`` has aged, while ``run_jobs`` runs it.

``advance`` moves rows into the past, but not the times in a handler's arguments, steps and models.
After a day, ``start + 3 days`` must be two days away, and ``timezone.now() + 3 days`` three. Only
a clock that has moved tells them apart. The rows stay on the database's clock, so ``clock_lead``
takes the difference off each fixed time that the handler passes.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from importlib.util import find_spec
from typing import Any

from django.db.models import Max, Q, QuerySet

from ..models import ActiveJob
from ..models.steps import JobStep
from ..schema.job_meta import ADVANCED, read_meta_entry
from ..utils.clock_lead import clock_lead
from ..worker.attempts import Attempt
from .frozen_clock import is_frozen, unfollowed


def advance_workflow_clocks(jobs: QuerySet[Any], duration: timedelta) -> None:
    """Add to the clock of each job that has a step, or whose clock is ahead already."""
    is_workflow = Q(pk__in=JobStep.objects.values("job_id")) | Q(meta__has_key=ADVANCED)
    _add_to_clocks(jobs.filter(is_workflow).exclude(status="completed"), duration)


def _add_to_clocks(jobs: QuerySet[Any], duration: timedelta) -> None:
    rows = list(jobs.only("meta"))
    for row in rows:
        meta = row.meta or {}
        row.meta = meta | {ADVANCED: meta.get(ADVANCED, 0) + duration.total_seconds()}
    jobs.bulk_update(rows, ["meta"], batch_size=500)


@contextmanager
def on_own_clock(attempt: Attempt) -> Iterator[None]:
    """Run the block on the clock of the attempt's job. The jobs that it enqueues get that too."""
    lead = timedelta(seconds=read_meta_entry(attempt.job.meta, ADVANCED, 0))
    if not lead:
        yield
        return
    jobs = ActiveJob.objects.using(attempt.context.database)
    last_id = jobs.aggregate(last=Max("id", default=0))["last"]
    with ExitStack() as stack:
        stack.callback(setattr, clock_lead, "duration", clock_lead.duration)
        clock_lead.duration = lead if _move_clock(stack, lead) else None
        yield
    _add_to_clocks(jobs.filter(pk__gt=last_id).exclude(meta__has_key=ADVANCED), lead)


def _move_clock(stack: ExitStack, lead: timedelta) -> bool:
    """Move Python's clock until ``stack`` is closed. Return False if no library can do that."""
    freezegun = sys.modules.get("freezegun.api")
    if freezegun is not None and freezegun.freeze_factories:
        clock = freezegun.freeze_factories[-1]
        clock.tick(lead)
        stack.callback(clock.tick, -lead)
        return True
    if find_spec("time_machine") is None:
        return False
    import time_machine  # noqa: PLC0415

    was_frozen = is_frozen()
    stack.enter_context(time_machine.travel(timedelta(0), tick=not was_frozen)).shift(lead)
    if not was_frozen:
        stack.enter_context(unfollowed())
    return True
