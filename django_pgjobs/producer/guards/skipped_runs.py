"""Warn when ``unique_for`` drops the work of a schedule that has the same period.

Say that a daily schedule's job enqueues a report with ``unique_for`` of one day. Yesterday it did
so at 6:00:05, and today at 6:00:03. The key is then held for two more seconds, so today's enqueue
returns yesterday's report. A ``unique_for`` that spans several runs is meant to drop some, and
gets no warning.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from typing import Final

from django.db import DatabaseError, transaction

from ...definitions.attempts.context import running_job
from ...definitions.schedules.timetables import read_timetable
from ...exceptions import InvalidSchedule
from ...store.enqueue import NewJob
from ...store.keys import KeyHolder

logger = logging.getLogger("django_pgjobs")

#: The share by which equal periods may differ: a day can have 23 hours, and a month 28 days.
_TOLERANCE: Final = 0.1

#: Enough scheduled times to see past a weekend or a night without runs.
_SAMPLED_TIMES: Final = 5


def warn_if_run_skipped(jobs: Sequence[NewJob], holders: Sequence[KeyHolder]) -> None:
    """Warn if a scheduled job's enqueues found completed jobs from before its scheduled time."""
    running = running_job()
    # A job has a slot if a schedule has enqueued it. slot.at is its scheduled time.
    if running is None or (slot := running.slot) is None or slot.at is None:
        return
    # The schedule is on the shard of its own job.
    alias = running.database
    for holder in holders:
        job = jobs[holder.position - 1]
        # The holder is the existing job with the key. If it has finished, taken_at is when it was
        # enqueued. Compare timestamps, because taken_at is naive without USE_TZ.
        is_earlier = holder.taken_at and holder.taken_at.timestamp() < slot.at.timestamp()
        if is_earlier and job.key_policy:
            period = job.key_policy.period
            _check_once(
                alias, slot.schedule, running.tenant_id, slot.at, job.job_name, unique_for=period
            )


# Cached, because one run may enqueue a job for each of a million users.
@lru_cache(maxsize=1024)
def _check_once(
    alias: str,
    schedule: str,
    tenant_id: int,
    at: datetime,
    job_name: str,
    *,
    unique_for: timedelta,
) -> None:
    period = _read_period(alias, schedule, tenant_id, at)
    if period is not None and abs(unique_for - period) <= unique_for * _TOLERANCE:
        logger.warning(
            "The run of schedule %r for %s did not enqueue %s, because an earlier job still holds "
            "its key: unique_for (%s) is about as long as the schedule's period. To get one job "
            "for each run, pass the date or context.slot.at as an argument, and add that to "
            "unique_by.",
            schedule,
            at.isoformat(),
            job_name,
            unique_for,
        )


def _read_period(alias: str, schedule: str, tenant_id: int, at: datetime) -> timedelta | None:
    """Return the shortest time between a schedule's next runs, or None if it can't be read."""
    # Models aren't loaded yet when this module is imported.
    from ...models import CronSchedule  # noqa: PLC0415

    with suppress(DatabaseError, InvalidSchedule):
        rows = CronSchedule.objects.using(alias).filter(name=schedule, tenant_id=tenant_id)
        # A missing privilege must not abort the caller's transaction.
        with transaction.atomic(using=alias):
            timing = rows.values_list("cron_expression", "timezone").first()
        if timing is not None:
            slots = islice(read_timetable(*timing).slots(at), _SAMPLED_TIMES)
            return min(later.at - earlier.at for earlier, later in pairwise(slots))
    return None
