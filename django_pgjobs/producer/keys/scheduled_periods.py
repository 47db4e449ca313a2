"""A ``unique_for`` as long as its schedule's period ends at the schedule's next time.

Say that a daily schedule's job enqueues a report with ``unique_for`` of one day. Yesterday it did
so at 6:00:05, and today at 6:00:03. If the key were held for two more seconds, today's enqueue
would return yesterday's report. The same goes for the jobs that the run has led to, as in a
fan-out with one job for each customer.

Every other period keeps its full length. One that spans several runs is meant to drop some, and a
shorter one is meant to keep a late run apart from the next.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from statistics import median_high
from typing import Any, Final

from django.db import DatabaseError, transaction
from django.utils.connection import ConnectionDoesNotExist

from ...cron.timetables import read_timetable
from ...exceptions import InvalidSchedule
from ...handler.context import JobContext, claimed_meta
from ...handler.submitted_calls import parent_job
from ...schema.job_meta import SCHEDULE, SLOT, SOURCE_RUN
from ...store.enqueue import NewJob
from ...store.keys.unique_keys import key_policies

#: The share by which equal periods may differ: a day can have 23 hours, and a month 28 days.
_TOLERANCE: Final = 0.1

#: Enough scheduled times to see past a weekend or a night without runs.
_SAMPLED_TIMES: Final = 5


def describe_source_run(parent: JobContext) -> dict[str, Any]:
    """Return the entry for a child's meta that names the schedule's run behind it, if any."""
    meta = claimed_meta(parent)
    # A run that an operator has started has no scheduled time.
    if SCHEDULE in meta and meta.get(SLOT):
        # The schedule is on the shard of its own job.
        return {SOURCE_RUN: [parent.database, parent.tenant_id, meta[SCHEDULE], meta[SLOT]]}
    return {SOURCE_RUN: meta[SOURCE_RUN]} if SOURCE_RUN in meta else {}


def find_period_ends(jobs: Sequence[NewJob]) -> list[datetime | None] | None:
    """Return the scheduled time at which each job's period ends, or None for its full length.

    The whole result is None unless a schedule's run has led to the enqueue.
    """
    parent = parent_job()
    if parent is None or not (entry := describe_source_run(parent)):
        return None
    alias, tenant_id, schedule, slot = entry[SOURCE_RUN]
    scheduled_at = datetime.fromisoformat(slot)
    later = _read_next_times(alias, schedule, tenant_id, scheduled_at)
    if not later:
        return None
    gaps = [second - first for first, second in pairwise((scheduled_at, *later))]
    longest = min(median_high(gaps), gaps[0] / (1 - _TOLERANCE))
    periods: list[timedelta] = [policy.period for policy in key_policies(jobs)]
    return [later[0] if gaps[0] <= period <= longest else None for period in periods]


# Cached, because one run may enqueue a job for each of a million users.
@lru_cache(maxsize=1024)
def _read_next_times(
    alias: str, schedule: str, tenant_id: int, after: datetime
) -> tuple[datetime, ...]:
    """Return a schedule's next times, or none if it can't be read."""
    # Models aren't loaded yet when this module is imported.
    from ...models import CronSchedule  # noqa: PLC0415

    with suppress(ConnectionDoesNotExist, DatabaseError, InvalidSchedule):
        rows = CronSchedule.objects.using(alias).filter(name=schedule, tenant_id=tenant_id)
        # A missing privilege must not abort the caller's transaction.
        with transaction.atomic(using=alias):
            timing = rows.values_list("cron_expression", "timezone").first()
        if timing is not None:
            slots = islice(read_timetable(*timing).slots(after), _SAMPLED_TIMES)
            return tuple(slot.at for slot in slots)
    return ()
