"""Process bulk actions: run the next batch and save the progress in one transaction.

An action's ``BulkAct`` row holds its progress:

- ``after_id`` is the last job id that it has examined, and ``until_id`` the last that it will.
- ``watched`` lists the jobs that it has redriven most recently. If too many of them fail again,
  the action stops.
- ``stepped_at`` is the time from which its rate allows the next batch.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from django.db import transaction
from django.db.models.functions import Now

from ...conf import get_connection
from ...models import BulkAct
from ...store.operations.administer import FoundJobs
from ...store.operations.redrives import OutcomeCounts, count_redrive_outcomes
from ..access.system_actors import SystemActor
from ..actions.selection import BATCH
from ..filters import UnsuccessfulFilter, may_have_more
from .kinds import KINDS
from .pace import Batch, Pace, next_batch
from .requests import requested_filter


def work_on(act_id: int) -> int:
    """Process the next batch of a bulk action, if it is due.

    If several processes try, only one does the work: the others skip the locked row.

    Returns:
        The number of jobs processed or examined; 0 if the action has finished or is waiting.
    """
    acts = BulkAct.objects.using(get_connection().alias)
    with transaction.atomic(using=get_connection().alias):
        unfinished = acts.filter(pk=act_id, ended_at=None).annotate(now=Now())
        act = unfinished.select_for_update(skip_locked=True).first()
        if act is None:
            return 0
        outcomes = count_recent_outcomes(act)
        tolerance = act.tolerance if KINDS[act.act].tracks_outcomes else None
        pace = Pace(rate=act.rate, trial=act.trial, tolerance=tolerance)
        batch = next_batch(pace, outcomes, done=act.done, elapsed=act.now - act.stepped_at)
        if batch.stopped:
            acts.filter(pk=act_id).update(ended_at=Now(), stopped=batch.stopped)
        return _process(act, batch, now=act.now) if batch.size else 0


def count_recent_outcomes(act: BulkAct) -> OutcomeCounts:
    """Return the outcomes of the jobs that a bulk action has redriven most recently."""
    if not act.watched:
        return OutcomeCounts()
    return count_redrive_outcomes(get_connection(), act.watched, since=act.asked_at)


def _process(act: BulkAct, batch: Batch, *, now: datetime) -> int:
    """Process one batch and save the progress."""
    found = _find_next_jobs(act)
    ids = found.ids[: batch.size]
    actor = SystemActor(
        name=act.asked_by,
        tenants=None if act.tenants is None else frozenset(act.tenants),
        entry_id=act.pk,
    )
    kind = KINDS[act.act]
    options = {name: act.options.get(name) or None for name in kind.options}
    changed_ids = []
    if ids:
        result = kind.run(actor, ids, reason=act.reason, **options)
        changed_ids = kind.changed(result)
    if len(ids) < len(found.ids):
        # The pace allowed only some of the jobs found. The next batch finds the rest again.
        after_id: int = ids[-1]
        has_more = True
    else:
        after_id = found.last_id or act.until_id
        has_more = may_have_more(found)
    # The rate counts from now, but the time that was too short for one more job carries over. If
    # nothing matched, no time was used, and the next batch is due immediately.
    stepped_at = (now - batch.unused_time) if ids else act.stepped_at
    BulkAct.objects.using(get_connection().alias).filter(pk=act.pk).update(
        after_id=after_id,
        done=act.done + len(changed_ids),
        skipped=act.skipped + len(ids) - len(changed_ids),
        # Only the most recently redriven jobs.
        watched=[*act.watched, *changed_ids][-BATCH:] if kind.tracks_outcomes else [],
        stepped_at=stepped_at,
        ended_at=None if has_more else now,
    )
    return max(len(ids), found.examined)


def _find_next_jobs(act: BulkAct) -> FoundJobs:
    """Return the next jobs that matched when the action was requested."""
    wanted = requested_filter(act)
    tenants = None if act.tenants is None else frozenset(act.tenants)
    if isinstance(wanted, UnsuccessfulFilter):
        # Leave out the jobs that died after the request. This action may already have redriven
        # them.
        asked_at = act.asked_at.astimezone(UTC)
        wanted = replace(wanted, until=min(asked_at, wanted.until or asked_at))
    return wanted.find(
        get_connection(),
        after_id=act.after_id,
        until_id=act.until_id,
        tenants=tenants,
        former_names=act.options.get("former_names", ()),
    )
