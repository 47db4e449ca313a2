"""Import of periodic tasks from the tables of django-celery-beat."""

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

#: Beat adds it by itself, to delete old results.
_CLEANUP: Final = "celery.backend_cleanup"

#: Reference for intervals of tasks that have never run.
_MIDNIGHT: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class ImportedTask:
    """The outcome for one periodic task.

    Attributes:
        name: of the periodic task.
        is_taken: False for one that was left to beat.
        text: what it has become, or why it was left.
    """

    name: str
    is_taken: bool
    text: str


def import_periodic_tasks(
    *, reverse_priorities: bool = False, dry_run: bool = False
) -> list[ImportedTask]:
    """Make schedules and jobs of periodic tasks, and disable these, all in one transaction.

    What cannot be taken stays as it is, for beat to run.

    Args:
        reverse_priorities: for Redis as the broker, where 0 comes first.
        dry_run: roll back at the end.

    Raises:
        LookupError: django_celery_beat is not installed.
    """
    tasks = _model("PeriodicTask").objects
    sign = -1 if reverse_priorities else 1
    with ExitStack() as stack:
        aliases = {*get_shards(), tasks.db}
        for alias in aliases:
            stack.enter_context(transaction.atomic(using=alias))
        # Of the schedules only one is there: their tables are joined from the outside.
        rows = tasks.select_for_update(of=("self",)).select_related(
            "crontab", "interval", "clocked", "solar"
        )
        imported = [_import(row, sign) for row in rows.order_by("name")]
        taken = [task.name for task in imported if task.is_taken]
        tasks.filter(name__in=taken).update(enabled=False)
        if taken:
            # Beat looks at this table to see that others have changed.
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
    """Make a schedule or a job of a periodic task; return a description of it.

    Raises:
        EnqueueError, InvalidSchedule, OperationError: that is not possible.
    """
    if row.task == _CLEANUP:
        raise OperationError("It is not needed: maintenance drops what is old.")
    is_once = row.one_off or row.clocked is not None
    if is_once and (row.total_run_count or not row.enabled):
        raise OperationError("It was to run once, and has run or is disabled.")
    if row.expires is not None and row.expires <= timezone.now():
        raise OperationError(f"It has expired at {row.expires:%Y-%m-%d %H:%M %Z}.")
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
            f"It begins at {row.start_time:%Y-%m-%d %H:%M %Z}, and schedules begin at once. "
            "Import it then."
        )
    if row.expires is not None:
        raise InvalidSchedule(
            f"It ends at {row.expires:%Y-%m-%d %H:%M %Z}, and schedules have no end. Remove that, "
            "and pause the schedule then."
        )
    schedules = CronSchedule.objects.filter(name=row.name, tenant_id=0)
    if any(schedules.using(alias).exists() for alias in get_shards()):
        raise OperationError(
            "There is a schedule of that name already. Delete or disable one of the two."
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
    """Return the cron expression of a periodic task, and its time zone."""
    if row.crontab is not None:
        crontab = row.crontab.schedule
        return expression_of(crontab), str(crontab.tz)
    if row.interval is not None:
        interval = timedelta(**{row.interval.period: row.interval.every})
        since = row.last_run_at or row.start_time or _MIDNIGHT
        return expression_every(interval, since=since), "UTC"
    if row.solar is not None:
        raise InvalidSchedule(
            f"It follows the sun ({row.solar}), and schedules follow the clock. Let a daily job "
            "compute the time and enqueue the other with using(at=…)."
        )
    raise InvalidSchedule("It has no schedule.")


def _find_job(task: str) -> JobDefinition:
    """Return the job that has a task's name, or that name in the module ``jobs`` beside it."""
    moved = task.replace(".tasks.", ".jobs.")
    for name in (task, moved):
        if (definition := registry.find(name)) is not None:
            return definition
    names = " or ".join(dict.fromkeys((task, moved)))
    raise OperationError(f"No job is called {names}. Declare one, or @job(name={task!r}).")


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
    raise InvalidSchedule(f"Its {column} are no JSON {kind.__name__}: {text}")
