"""Time travel for tests: move the timestamps of existing rows into the past.

Any process that reads the rows afterward finds them due, while new rows still get the current
time. Only a workflow sees another clock (workflow_clock.py).

A test may also *freeze* Python's clock with time-machine or freezegun, which our statements then
follow. Suppose that it moves that clock by an hour and also calls ``advance("1 hour")``, in either
order. It means one hour, but the rows would age by two. The ``stopwatch`` (frozen_clock.py)
detects this *double counted* time, and the rows are moved forward again by that much.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from django.db import models
from django.db.models import Aggregate, Max, Min, Q, QuerySet, TextField
from django.db.models.functions import Cast

from ..adapters.task_objects import Task, is_task, possible_job_names
from ..conf import get_connection, get_settings
from ..definitions.registry import registry
from ..definitions.schedules.slots import Defaults
from ..handler.uids import derive_uid, epoch_microseconds
from ..maintenance.cron.scheduler import Scheduler
from ..models import (
    ActiveJob,
    Breaker,
    CompletedJob,
    CronSchedule,
    JobAttempt,
    JobBatch,
    Limit,
    QueueConfig,
    Quota,
    TenantConfig,
)
from ..models.internal import EnqueueCount, JobKey, LimitUse, OutcomeCount, Reservation, Ticket
from ..models.job_names import JobPause
from ..models.steps import JobMessage, JobStep
from ..parsing import Duration, parse_duration
from ..producer.guards.quotas import may_have_quotas
from ..producer.jobs import JobRequest
from ..schema.gate_names import LIMIT
from ..schema.job_meta import DEFAULT_BACKOFF, UID
from ..shards import ask_each, selected_shards
from ..store.execute import JobId
from ..store.maintenance.upkeep import read_clock
from ..store.quotas import count_backlogs, count_pending_jobs
from .frozen_clock import stopwatch
from .session import CallersSession
from .workflow_clock import advance_workflow_clocks

_AGING_MODELS: Final = (
    ActiveJob,
    CompletedJob,
    JobAttempt,
    JobBatch,
    Breaker,
    QueueConfig,
    JobPause,
    TenantConfig,
    OutcomeCount,
    EnqueueCount,
    JobKey,
    LimitUse,
    Reservation,
    Ticket,
    JobStep,
    JobMessage,
)

#: A row limit that is higher than any test needs.
_ALL: Final = 1_000_000


def advance(duration: Duration, *, schedules: Iterable[JobRequest[...] | Task | str] = ()) -> None:
    """Simulate the passage of time, so that delays, backoffs, leases and expiry times elapse.

    No jobs run; call ``run_jobs`` to run those that are now due. Python's clock moves only for a
    workflow that has begun, and for the jobs that it then enqueues, while ``run_jobs`` runs them.
    If the test also moves a frozen clock by the same duration, that time passes only once.

    Args:
        duration: A positive timedelta, seconds, or text like ``"2 hours"`` or ``"1d 12h"``.
        schedules: The cron schedules that enqueue a job for each scheduled time in that period,
            given as schedule names or as their jobs or tasks. Other schedules don't fire,
            so that a test never sees unrelated jobs.

    Raises:
        ValueError: The duration is invalid.
        LookupError: There is no such schedule.
    """
    passed = parse_duration(duration)
    if passed <= timedelta(0):
        raise ValueError(f"advance() takes a positive duration, not {duration!r}.")
    schedule_ids = [pk for schedule in schedules for pk in find_schedules(schedule)]
    double_counted = stopwatch.find_double_counted(passed)
    measured_since = stopwatch.started_at
    advanced = stopwatch.advanced + passed
    ask_each(lambda: _advance_shard(passed, double_counted, schedule_ids))
    if double_counted:
        stopwatch.restart(datetime.now(UTC))
    else:
        # The statements above have reset the stopwatch. Restore it and add this call, because the
        # test may still move its clock by the same duration.
        stopwatch.restart(measured_since, advanced)


def undo_double_counting() -> None:
    """Undo the latest ``advance`` if the test has since moved its frozen clock by as much."""
    if double_counted := stopwatch.find_double_counted():
        ask_each(lambda: _make_younger(double_counted))


def _make_younger(duration: timedelta) -> None:
    """Move timestamps forward again, by time that was counted twice."""
    for model in _AGING_MODELS:
        # Circuit breakers and their counts don't follow a frozen clock, so they aged only once.
        if model not in {Breaker, OutcomeCount}:
            make_older(model.objects.all(), -duration)


def _advance_shard(passed: timedelta, double_counted: timedelta, schedule_ids: list[int]) -> None:
    """Age the current shard's rows by ``passed``, and fire these schedules for that time."""
    for model in _AGING_MODELS:
        make_older(model.objects.all(), passed)
    if double_counted:
        _make_younger(double_counted)
    _drop_elapsed_rate_limit_uses()
    schedules = CronSchedule.objects.filter(pk__in=schedule_ids)
    if schedules.exists():
        fired, ahead = fire_schedules(schedules, passed, elapsed=double_counted)
        # The jobs are scheduled in the future, but for the test that time has passed.
        make_older(ActiveJob.objects.filter(pk__in=fired), ahead)
    recount_quotas()


def _drop_elapsed_rate_limit_uses() -> None:
    """Delete the recorded starts that are older than their rate limit's period.

    In production they count a little longer, as a margin for network latency. A test that advances
    by exactly one period expects the limit to have room again.
    """
    if not LimitUse.objects.exists():
        return
    now = read_clock(CallersSession(get_settings().database).connection).now
    for name, period in Limit.objects.values_list("name", "period"):
        is_of_limit = Q(gate=f"{LIMIT}{name}") | Q(gate__startswith=f"{LIMIT}{name}/")
        LimitUse.objects.filter(is_of_limit, used_at__lte=now - period).delete()


def recount_quotas() -> None:
    """Update the job counts of all quotas, as the maintenance process does every second."""
    # A worker's role may not update quotas, even if there are none.
    if not may_have_quotas() or not Quota.objects.exists():
        return
    # Clearing counted_at makes every quota due for a count.
    quota_count = Quota.objects.update(counted_at=None)
    if quota_count:
        count_pending_jobs(get_connection(), limit=quota_count)
        count_backlogs(get_connection())


def make_older(rows: models.QuerySet[Any], duration: timedelta) -> None:
    """Move all timestamps of the rows into the past."""
    if rows.model in {ActiveJob, CompletedJob}:
        _pin_uids(rows)
        advance_workflow_clocks(rows, duration)
    instants = [
        field.name
        for field in rows.model._meta.concrete_fields
        if isinstance(field, models.DateTimeField)
    ]
    rows.update(**{name: models.F(name) - duration for name in instants})


def _pin_uids(jobs: models.QuerySet[Any]) -> None:
    """Store the uid of each job that has run and may run again, so that it stays the same.

    A job's uid is otherwise derived from its ``created_at``, which is about to change.
    """
    may_run_again = jobs.filter(claims__gt=0).exclude(status="completed")
    for pk, created_at, meta in may_run_again.values_list("pk", "created_at", "meta"):
        if UID not in (meta or {}):
            uid = derive_uid(pk, epoch_microseconds(created_at))
            jobs.filter(pk=pk).update(meta=(meta or {}) | {UID: uid})


def fire_schedules(
    rows: QuerySet[CronSchedule], duration: timedelta, *, elapsed: timedelta
) -> tuple[list[JobId], timedelta]:
    """Enqueue a job for each scheduled time within ``duration``, as maintenance would.

    A schedule continues from where earlier calls left it. ``elapsed`` is the part of the duration
    that the clock has already moved by.

    Returns:
        The job ids, and how far the schedules are now ahead of the clock.
    """
    settings = get_settings()
    connection = CallersSession(settings.database).connection
    scheduler = Scheduler(
        registry=registry,
        defaults=Defaults(
            queue=settings.default_queue, max_attempts=settings.default_max_attempts
        ),
        listen=False,
    )
    now = read_clock(connection).now.astimezone(UTC)
    # active_since is the simulated time up to which an earlier call has fired a schedule. Leave
    # out schedules that the scheduler has never handled: their active_since comes from the
    # server's clock.
    fired_until = _read_time(rows.exclude(next_run_at=None), Max("active_since"))
    start: datetime = now - elapsed
    if fired_until is not None:
        start = max(start, fired_until)
    end = start + duration
    rows.update(active_since=start, next_run_at=start)
    ahead = end - now
    fired: list[JobId] = []
    with _without_other_schedules(rows), _retries_on_simulated_clock(rows, ahead):
        while (due := _read_time(rows, Min("next_run_at"))) and due <= end:
            # The scheduler's report lists the jobs that it has enqueued as ``touched``.
            fired += scheduler.run_once(connection, batch_size=_ALL, now=due).touched
    rows.update(active_since=end)
    return fired, ahead


@contextmanager
def _retries_on_simulated_clock(rows: QuerySet[CronSchedule], ahead: timedelta) -> Iterator[None]:
    """In the block, put the waiting retries of these schedules' jobs on the simulated clock.

    If a schedule's earlier job has failed and waits with the default backoff, the next scheduled
    time may cut that wait short. The scheduler compares the two, and its simulated time is
    ``ahead`` of the real one, so the job's timestamps must move as far into the future.
    """
    # That earlier job is the schedule's last one, or one that may have the next job's key.
    may_hold_key = Q(job_name__in=rows.values("job_name"), idempotency_key__isnull=False)
    runs = ActiveJob.objects.filter(Q(pk__in=rows.values("last_job_id")) | may_hold_key)
    ids = list(runs.filter(meta__has_key=DEFAULT_BACKOFF).values_list("pk", flat=True))
    make_older(ActiveJob.objects.filter(pk__in=ids), -ahead)
    yield
    make_older(ActiveJob.objects.filter(pk__in=ids), ahead)


def _read_time(rows: QuerySet[CronSchedule], aggregate: Aggregate) -> datetime | None:
    # As text: without USE_TZ, the ORM's naive time is ambiguous in the hour that DST repeats.
    text = rows.aggregate(time=Cast(aggregate, TextField()))["time"]
    return None if text is None else datetime.fromisoformat(text).astimezone(UTC)


def find_schedules(schedule: JobRequest[...] | Task | str) -> list[int]:
    """Return the ids of the schedules with this name or job. Raise LookupError if none exist."""
    if isinstance(schedule, str):
        matches = Q(name=schedule)
    elif is_task(schedule):
        matches = Q(job_name__in=possible_job_names(schedule))
    else:
        matches = Q(job_name=schedule.definition.name)
    rows = CronSchedule.objects.filter(matches, enabled=True, removed_at=None)
    schedules = [row for alias in selected_shards() for row in rows.using(alias)]
    if not schedules:
        known_names = ", ".join(
            CronSchedule.objects.order_by("name").values_list("name", flat=True)
        )
        raise LookupError(
            f"The test database has no active schedule for {schedule!r}. It may be paused, or "
            f"declared after the database was created. Known schedules: {known_names or 'none'}."
        )
    return [row.pk for row in schedules]


@contextmanager
def _without_other_schedules(rows: QuerySet[CronSchedule]) -> Iterator[None]:
    """Mark all other schedules as removed in the block. Pausing would restart them afterward."""
    others = CronSchedule.objects.filter(removed_at=None).exclude(pk__in=rows)
    ids = list(others.values_list("pk", flat=True))
    others.update(removed_at=datetime.now(UTC))
    try:
        yield
    finally:
        CronSchedule.objects.filter(pk__in=ids).update(removed_at=None)
