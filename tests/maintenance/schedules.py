"""An hourly schedule, and the times for which it has fired."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.models import ActiveJob, CronSchedule
from tests import factories

#: The tests travel in time: to a quiet day, whose slots are easy to count.
DEFAULTS = Defaults(queue="default", max_attempts=3)
MIDNIGHT = datetime(2026, 6, 15, tzinfo=UTC)
HOUR, MINUTE, SECOND = timedelta(hours=1), timedelta(minutes=1), timedelta(seconds=1)


def hourly(**fields) -> CronSchedule:
    """Make a schedule that has fired at midnight."""
    defaults = {
        "cron_expression": "0 * * * *",
        "active_since": MIDNIGHT - timedelta(days=30),
        "last_slot_at": MIDNIGHT,
        # None if the scheduler has to compute it.
        "next_run_at": None if "cron_expression" in fields else MIDNIGHT + HOUR,
    }
    return factories.CronScheduleFactory(**{**defaults, **fields})


def slots():
    """Return the hours and minutes of the ticks that have jobs, in order of job id."""
    jobs = ActiveJob.objects.order_by("id")
    return [datetime.fromisoformat(job.meta["slot"]).strftime("%d %H:%M") for job in jobs]
