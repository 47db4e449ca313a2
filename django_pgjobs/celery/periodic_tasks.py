"""Import periodic tasks from django-celery-beat, an optional app whose rows are untyped here."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from django.apps import apps
from django.db import transaction
from django.utils import timezone

from ..administration.schedules import pause_schedule, put_schedule
from ..conf import get_shards
from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..definitions.schedules.timetables import read_timetable
from ..exceptions import EnqueueError, InvalidSchedule, OperationError
from ..models import CronSchedule
from ..producer.jobs import JobRequest
from ..producer.options import EnqueueOptions
from .expressions import expression_every, expression_of

#: Celery beat adds this task itself, to delete old results.
_CLEANUP: Final = "celery.backend_cleanup"

#: The intervals of tasks that have never run are aligned with this time.
_MIDNIGHT: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class ImportedTask:
    """The result of importing one periodic task.

    Attributes:
        name: The periodic task's name.
        is_taken: False if the task was skipped, and so is left to Celery beat.
        text: What was created, or why the task was skipped.
    """

    name: str
    is_taken: bool
    text: str


def import_periodic_tasks(
    *, reverse_priorities: bool = False, dry_run: bool = False
) -> list[ImportedTask]:
    """Convert periodic tasks to schedules and jobs, and disable them, in one transaction.

    Tasks that can't be converted are left unchanged, for Celery beat to run.

    Args:
        reverse_priorities: Use this if the broker was Redis, where priority 0 runs first.
        dry_run: Roll back at the end.

    Raises:
        LookupError: django_celery_beat is not installed.
    """
    tasks = _model("PeriodicTask").objects
    sign = -1 if reverse_priorities else 1
    with ExitStack() as stack:
        aliases = {*get_shards(), tasks.db}
        for alias in aliases:
            stack.enter_context(transaction.atomic(using=alias))
        # A task has only one kind of schedule, so these are outer joins, which can't be locked.
        rows = tasks.select_for_update(of=("self",)).select_related(
            "crontab", "interval", "clocked", "solar"
        )
        imported = [_import(row, sign) for row in rows.order_by("name")]
        taken = [task.name for task in imported if task.is_taken]
        tasks.filter(name__in=taken).update(enabled=False)
        if taken:
            # Celery beat watches this table to detect changes.
            _model("PeriodicTasks").update_changed()
        if dry_run:
            for alias in aliases:
                transaction.set_rollback(True, using=alias)
    return imported


def _model(name: str) -> Any:
    return apps.get_model("django_celery_beat", name)


def _import(row: Any, sign: int) -> ImportedTask:
    try:
        return ImportedTask(row.name, True, _take(row, sign))
    except (EnqueueError, InvalidSchedule, OperationError) as reason:
        return ImportedTask(row.name, False, str(reason))


def _take(row: Any, sign: int) -> str:
    """Create a schedule or a job from a periodic task and describe it, or raise the reason."""
    if row.task == _CLEANUP:
        raise OperationError("It is not needed: the maintenance process deletes old jobs.")
    is_once = row.one_off or row.clocked is not None
    if is_once and (row.total_run_count or not row.enabled):
        raise OperationError("It is a one-off task that has already run or is disabled.")
    if row.expires is not None and row.expires <= timezone.now():
        raise OperationError(f"It expired at {row.expires:%Y-%m-%d %H:%M %Z}.")
    definition = _find_job(row.task)
    arguments = definition.bind(_read(row, "args", list), _read(row, "kwargs", dict))
    options = {
        "queue": row.queue or None,
        "priority": None if row.priority is None else sign * row.priority,
        "expires": None if row.expire_seconds is None else timedelta(seconds=row.expire_seconds),
    }
    if is_once:
        return _enqueue(row, definition, arguments, options)
    return _schedule(row, definition, arguments, options)


def _enqueue(
    row: Any, definition: JobDefinition, arguments: Mapping[str, Any], options: dict[str, Any]
) -> str:
    if row.clocked is not None:
        at = row.clocked.clocked_time
    else:
        expression, zone = _timing(row)
        start = max(filter(None, (timezone.now(), row.start_time)))
        at = read_timetable(expression, zone).next(start).at
    request: JobRequest[...] = JobRequest(definition, EnqueueOptions()).using(
        **{**options, "expires": row.expires or options["expires"]}, at=at
    )
    job = request.enqueue(**arguments)
    return f"job {job.id}, {definition.name} at {at:%Y-%m-%d %H:%M:%S %Z}"


def _schedule(
    row: Any, definition: JobDefinition, arguments: Mapping[str, Any], options: dict[str, Any]
) -> str:
    if row.start_time is not None and row.start_time > timezone.now():
        raise InvalidSchedule(
            f"It starts at {row.start_time:%Y-%m-%d %H:%M %Z}, but schedules start immediately. "
            "Import it after that time."
        )
    if row.expires is not None:
        raise InvalidSchedule(
            f"It expires at {row.expires:%Y-%m-%d %H:%M %Z}, but schedules have no end date. "
            "Remove the expiry, and pause the schedule at that time instead."
        )
    schedules = CronSchedule.objects.filter(name=row.name, tenant_id=0)
    if any(schedules.using(alias).exists() for alias in get_shards()):
        raise OperationError(
            "A schedule with this name already exists. Delete or disable one of the two."
        )
    expression, zone = _timing(row)
    made = put_schedule(
        None,
        definition.name,
        name=row.name,
        arguments=arguments,
        cron=expression,
        timezone=zone,
        **options,
    )
    if not row.enabled:
        pause_schedule(None, made.pk)
    paused = "" if row.enabled else ", paused"
    return f"schedule, {definition.name} at {expression} ({zone}){paused}"


def _timing(row: Any) -> tuple[str, str]:
    """Return a periodic task's cron expression and time zone."""
    if row.crontab is not None:
        crontab = row.crontab.schedule
        return expression_of(crontab), str(crontab.tz)
    if row.interval is not None:
        interval = timedelta(**{row.interval.period: row.interval.every})
        since = row.last_run_at or row.start_time or _MIDNIGHT
        return expression_every(interval, since=since), "UTC"
    if row.solar is not None:
        raise InvalidSchedule(
            f"Solar schedules ({row.solar}) are not supported. Have a daily job compute the time "
            "and enqueue this job with using(at=…)."
        )
    raise InvalidSchedule("It has no schedule.")


def _find_job(task: str) -> JobDefinition:
    """Return the job named like a task, or with ``.jobs.`` in place of ``.tasks.``."""
    moved = task.replace(".tasks.", ".jobs.")
    for name in (task, moved):
        if (definition := registry.find(name)) is not None:
            return definition
    names = " or ".join(dict.fromkeys((task, moved)))
    raise OperationError(f"No job is named {names}. Declare one, or use @job(name={task!r}).")


def _read(row: Any, column: str, kind: type[Any]) -> Any:
    text = getattr(row, column) or "null"
    try:
        value = json.loads(text)
    except ValueError:
        value = text
    if value is None:
        return kind()
    if isinstance(value, kind):
        return tuple(value) if kind is list else value
    raise InvalidSchedule(f"Its {column} are not a JSON {kind.__name__}: {text}")
