"""Foresee which jobs an action would skip, for previews, dry runs and ``pgjobs_why``.

These use the actions' own rules, but only read. Running an action and rolling it back would lock
its jobs, and workers and other operators' actions would skip them meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Final, TypeAlias

from django.utils.translation import gettext_noop

from ...models import ActiveJob
from ...models.waits import current_waits
from ...states import JobStatus
from ...store.administer import check_redrives, find_expiring_jobs
from ...store.execute import JobId
from ...store.gates.dependencies import find_busy_fallbacks, find_dependents, find_unmet
from ..renaming import SUPERSEDED
from .moves import check_destination, movable, plan_moves
from .redrives import MAX_DEPENDENTS
from .selection import connection

#: Job ids on the current shard, in the batches in which the action gets them.
Batches: TypeAlias = Iterable[list[JobId]]

#: The id of each job that would be skipped, with a sentence that says why.
Skips: TypeAlias = Iterator[tuple[JobId, str]]

RUNNING: Final = gettext_noop("The job is running.")
FINISHED: Final = gettext_noop("The job has finished.")
EXPIRING: Final = gettext_noop("The job expires before that time.")
SUSPENDED: Final = gettext_noop("The workflow continues when its wait is over.")
ALREADY_THERE: Final = gettext_noop("The job is already there.")
NOT_FAILED: Final = gettext_noop("The job is neither dead nor cancelled.")
ERASED: Final = gettext_noop("Its arguments were erased, so it can't be redriven.")
KEY_HELD: Final = gettext_noop("Another job holds its idempotency key.")
BUSY_FALLBACK: Final = gettext_noop("Its fallback is under way.")
UNMET: Final = gettext_noop(
    "A redrive would not run it, because its dependencies are still not met."
)


def foresee_cancel(batches: Batches) -> Skips:
    """Yield the jobs that it is too late to cancel."""
    return ((pk, why) for ids in batches for pk, why in _not_waiting(ids) if why == FINISHED)


def foresee_purge(batches: Batches) -> Skips:
    """Yield the jobs that ``purge`` would skip."""
    return ((pk, why) for ids in batches for pk, why in _not_waiting(ids) if why == RUNNING)


def foresee_reschedule(batches: Batches, at: datetime | str | None = None) -> Skips:
    """Yield the jobs that ``reschedule`` would skip. As text, ``at`` is in ISO 8601 format."""
    for ids in batches:
        expiring = dict.fromkeys(find_expiring_jobs(connection(), ids, at=at), EXPIRING)
        waiting = {JobId(wait.job_id): SUSPENDED for wait in current_waits(job_id__in=ids)}
        yield from (expiring | waiting | dict(_not_waiting(ids))).items()


def foresee_move(batches: Batches, queue: str | None = None, job: str | None = None) -> Skips:
    """Yield the jobs that ``move`` would skip or refuse; without a destination, for any."""
    taken: set[tuple[int, str]] = set()
    for ids in batches:
        yield from _not_waiting(ids)
        if queue or job:
            target = check_destination(queue, job)
            found = list(movable(ids, target))
            moved, _, refused = plan_moves(found, queue, target, taken=taken, is_trial=True)
            left = (JobId(one.pk) for one in found if one.pk not in moved)
            yield from ((pk, refused.get(pk, ALREADY_THERE)) for pk in left)


def foresee_redrive(batches: Batches) -> Skips:
    """Yield the jobs that ``redrive`` would not bring back, not even with a parent."""
    returned: dict[JobId, str | None] = {}
    skipped: dict[JobId, str] = {}
    for batch in batches:
        ids = [pk for pk in batch if pk not in returned]
        unmet = dict.fromkeys(find_unmet(connection(), ids), UNMET)
        parents, refused = _check([pk for pk in ids if pk not in unmet], returned)
        returned |= parents
        missed: dict[JobId, str] = {}
        while behind := find_dependents(
            connection(), [*parents], without={*missed, *returned}, limit=MAX_DEPENDENTS
        ):
            dependents, left = _check(behind, returned)
            if not left:
                returned |= dependents
                break
            missed |= left
        skipped |= {pk: missed.get(pk, why) for pk, why in (unmet | refused).items()}
    return ((pk, why) for pk, why in skipped.items() if pk not in returned)


def _check(
    ids: list[JobId], returned: dict[JobId, str | None]
) -> tuple[dict[JobId, str | None], dict[JobId, str]]:
    """Return the jobs that can follow ``returned``, with their keys, and the others' reasons."""
    accepted, refused = {}, dict.fromkeys(ids, str(NOT_FAILED))
    taken, busy = set(returned.values()), find_busy_fallbacks(connection(), ids)
    for job in check_redrives(connection(), ids):
        if job.is_erased:
            refused[job.id] = ERASED
        elif job.id in busy:
            refused[job.id] = BUSY_FALLBACK
        elif job.holder_id or (job.key and job.key in taken):
            refused[job.id] = SUPERSEDED if job.is_superseded else KEY_HELD
        else:
            del refused[job.id]
            accepted[job.id] = job.key
            taken.add(job.key)
    return accepted, refused


def _not_waiting(ids: list[JobId]) -> Skips:
    statuses = dict(ActiveJob.objects.filter(pk__in=ids).values_list("pk", "status"))
    for job_id in ids:
        if job_id not in statuses:
            yield job_id, FINISHED
        elif statuses[job_id] == JobStatus.RUNNING:
            yield job_id, RUNNING
