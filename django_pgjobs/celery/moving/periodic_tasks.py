"""Import periodic tasks from django-celery-beat, an optional app whose rows are untyped here.

*Beat* is Celery's scheduler. A ``row`` is one of its PeriodicTask rows. A recurring task becomes a
schedule, and a one-off or *clocked* task, which runs at one given time, becomes a delayed job.
``priority_sign`` is -1 to reverse priorities, and otherwise 1.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Any, Final, Protocol

from django.apps import apps
from django.db import transaction
from django.db.models.functions import Now
from django.utils.module_loading import import_string

from ...arguments.inputs import from_schedule
from ...arguments.payloads import decode_payload, encode_payload
from ...conf import get_settings, get_shards
from ...cron.fields import CronError
from ...cron.intervals import Interval
from ...cron.timetables import read_timetable
from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...definitions.schedules.declaration import Schedule
from ...definitions.tenancy.arguments import tenant_of_arguments
from ...exceptions import EnqueueError, InvalidSchedule, OperationError
from ...models import CronSchedule
from ...operations.actions.schedules import pause_schedule, put_schedule
from ...operations.schedules.duplicates import ScheduledWork, list_declared
from ...operations.schedules.schedule_columns import find_schedule
from ...parsing import short_repr
from ...producer.jobs import JobRequest
from ...producer.options import EnqueueOptions
from .calls import naive_as_utc

#: Celery beat adds this task itself, to delete old results.
_CLEANUP: Final = "celery.backend_cleanup"

_SECOND: Final = timedelta(seconds=1)

_DAYS_OF_MONTH: Final = range(1, 32)
_DAYS_OF_WEEK: Final = range(7)
_DAYS_IN_WEEK: Final = 7

#: Fewer values than this are clearer as a list than as a step.
_FEWEST_STEPS: Final = 3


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


class Crontab(Protocol):
    """A Celery crontab, with the set of values of each field."""

    minute: Collection[int]
    hour: Collection[int]
    day_of_month: Collection[int]
    month_of_year: Collection[int]
    day_of_week: Collection[int]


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
    priority_sign = -1 if reverse_priorities else 1
    with ExitStack() as stack:
        aliases = {*get_shards(), tasks.db}
        for alias in aliases:
            stack.enter_context(transaction.atomic(using=alias))
        # Without select_related, a schedule that can't be loaded affects only its own tasks.
        rows = tasks.select_for_update()
        imported = [_import(row, priority_sign) for row in rows.order_by("name")]
        taken_names = [task.name for task in imported if task.is_taken]
        tasks.filter(name__in=taken_names).update(enabled=False)
        if taken_names:
            # Celery beat watches this table to detect changes.
            _model("PeriodicTasks").update_changed()
        if dry_run:
            for alias in aliases:
                transaction.set_rollback(True, using=alias)
    return imported


def _model(name: str) -> Any:
    return apps.get_model("django_celery_beat", name)


def _import(row: Any, priority_sign: int) -> ImportedTask:
    try:
        return ImportedTask(row.name, is_taken=True, text=_convert(row, priority_sign))
    except (EnqueueError, InvalidSchedule, OperationError) as reason:
        return ImportedTask(row.name, is_taken=False, text=str(reason))


def _convert(row: Any, priority_sign: int) -> str:
    """Create a schedule or a job from a periodic task and describe it, or raise the reason."""
    if row.task == _CLEANUP:
        raise OperationError("It is not needed: the maintenance process deletes old jobs.")
    is_once = row.one_off or _is_clocked(row)
    if is_once and (row.total_run_count or not row.enabled):
        raise OperationError("It is a one-off task that has already run or is disabled.")
    if row.expires is not None and naive_as_utc(row.expires) <= datetime.now(UTC):
        raise OperationError(f"It expired at {row.expires:%Y-%m-%d %H:%M %Z}.")
    _check_delivery(row)
    definition = _find_job(row.task)
    arguments = definition.bind(_read_column(row, "args", list), _read_column(row, "kwargs", dict))
    options = {
        "queue": row.queue or None,
        "priority": None if row.priority is None else priority_sign * row.priority,
        # To beat, 0 seconds means never.
        "expires": timedelta(seconds=row.expire_seconds) if row.expire_seconds else None,
    }
    if is_once:
        return _enqueue(row, definition, arguments, options)
    return _schedule(row, definition, arguments, options)


def _check_delivery(row: Any) -> None:
    """Reject the message options that a job would lose."""
    if headers := _read_column(row, "headers", dict):
        raise OperationError(
            f"It has headers ({', '.join(headers)}), which the job would not get. Pass them as "
            "arguments instead."
        )
    for column in ("exchange", "routing_key"):
        if (value := getattr(row, column)) and value != row.queue:
            raise OperationError(
                f"Its {column} is {value!r}, but jobs are routed only by queue. Set its queue, "
                f"and clear its {column}."
            )


def _enqueue(
    row: Any, definition: JobDefinition, arguments: Mapping[str, Any], options: dict[str, Any]
) -> str:
    """Enqueue a one-off task as a job for the time when beat would send it, and describe that."""
    start = naive_as_utc(row.start_time)
    if _is_clocked(row):
        at = max(filter(None, (naive_as_utc(row.clocked.clocked_time), start)))
    elif start is not None and start <= datetime.now(UTC) and row.last_run_at is None:
        at = start
    else:
        at = _next_due_time(row)
    expires = naive_as_utc(row.expires)
    if expires is not None and expires <= at:
        raise OperationError(f"It expires before it is due, at {expires:%Y-%m-%d %H:%M %Z}.")
    # Beat sends an overdue task at once, and counts expire_seconds from then.
    at = max(at, datetime.now(UTC))
    request: JobRequest[...] = JobRequest(definition, EnqueueOptions()).using(
        **{**options, "expires": expires or options["expires"]}, at=at
    )
    job = request.enqueue(**arguments)
    return f"job {job.id}, {definition.name} at {at:%Y-%m-%d %H:%M:%S %Z}"


def _schedule(
    row: Any, definition: JobDefinition, arguments: Mapping[str, Any], options: dict[str, Any]
) -> str:
    """Create a schedule for a recurring task, unless the code declares it. Describe the result."""
    start = naive_as_utc(row.start_time)
    expires = naive_as_utc(row.expires)
    # Only a crontab needs start_at. An interval's start is part of its expression.
    starts_later = start is not None and start > datetime.now(UTC) and row.interval_id is None
    tenant = tenant_of_arguments(definition, arguments)
    expression, zone = _read_expression_and_zone(row)
    work = ScheduledWork(
        definition=definition,
        arguments=_as_stored(definition, arguments),
        tenant=tenant,
        queue=options["queue"],
        expression=expression,
        timezone=zone,
        start_at=start if starts_later else None,
        # A task that is due at the instant of its expiry doesn't run.
        end_at=expires - _SECOND if expires else None,
    )
    # Look for a schedule in the code that already does this work. Beat copies the entries of
    # beat_schedule to its table and never removes them, so the row may be left over from one.
    similar = work.find_similar(list_declared(definition.name))
    if declared := next(filter(work.is_covered_by, similar), None):
        return _leave_to_code(row, declared)
    text = _store_schedule(row, work, arguments, options)
    if not similar or not row.enabled:
        return text
    return (
        f"{text}. Warning: the code declares schedule {similar[0].name!r} with the same job and "
        "arguments, but other times or another queue. If that replaces this task, delete the "
        "imported schedule."
    )


def _as_stored(definition: JobDefinition, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments as they would be read from a schedule."""
    bound = from_schedule(definition.receiver, dict(arguments))
    return decode_payload(encode_payload(bound, max_bytes=get_settings().max_payload_bytes))


def _leave_to_code(row: Any, declared: Schedule) -> str:
    """Describe a task that a schedule in the code already covers.

    Raises:
        OperationError: That schedule is paused, so the enabled task would stop running.
    """
    text = f"already declared in code, as schedule {declared.name!r}"
    is_paused = any(not stored.enabled for stored in find_schedule(*declared.key).values())
    if row.enabled and is_paused:
        raise OperationError(f"It is {text}, which is paused. Resume that, and import again.")
    return text if row.enabled or is_paused else f"{text}, which is not paused"


def _store_schedule(
    row: Any, work: ScheduledWork, arguments: Mapping[str, Any], options: dict[str, Any]
) -> str:
    """Store the schedule, and describe it. It is paused if the task was disabled."""
    definition = work.definition
    expression = work.expression
    zone = work.timezone
    schedules = CronSchedule.objects.filter(name=row.name, tenant_id=work.tenant)
    if any(schedules.using(alias).exists() for alias in get_shards()):
        raise OperationError(
            "A schedule with this name already exists. Delete or disable one of the two."
        )
    if definition.tenant_by is None:
        # A task belongs to no tenant, whichever is current while the command runs.
        options = options | {"tenant": 0}
    schedule = put_schedule(
        None,
        definition.name,
        name=row.name,
        arguments=arguments,
        cron=expression,
        timezone=zone,
        start_at=work.start_at,
        end_at=work.end_at,
        **options,
    )
    text = f"schedule, {definition.name} at {expression} ({zone})"
    for word, date in (("from", work.start_at), ("until", work.end_at)):
        if date:
            text += f" {word} {date:%Y-%m-%d %H:%M:%S %Z}"
    if not row.enabled:
        pause_schedule(None, schedule.pk)
        return f"{text}, paused"
    before_due = _next_due_time(row) - _SECOND
    if before_due > datetime.now(UTC):
        return text
    # It came due while beat was stopped. Beat would run it once, and so does catch_up="skip".
    schedules.using(schedule._state.db).update(active_since=before_due, next_run_at=Now())
    return f"{text}, due now"


def _is_clocked(row: Any) -> bool:
    # If a task has several schedules, beat prefers an interval, a crontab or a solar schedule.
    return bool(row.clocked_id and not (row.interval_id or row.crontab_id or row.solar_id))


def _next_due_time(row: Any) -> datetime:
    """Return when beat would next find the task due. That may be in the past."""
    start = naive_as_utc(row.start_time)
    last: datetime = naive_as_utc(row.last_run_at or row.date_changed or datetime.now(UTC))
    if row.interval_id is None:
        # A crontab is next due after its last run, or from its start time if it hasn't run since.
        is_first = start is not None and (row.last_run_at is None or last < start)
        after = start - timedelta(microseconds=1) if is_first else last
        return read_timetable(*_read_expression_and_zone(row)).next(after).at
    # An interval is first due at its start time. Later it is due one interval after its last run,
    # but never before the start.
    if start is not None and row.last_run_at is None:
        last = start
        every = timedelta(0)
    else:
        every = _read_interval(row).every
    return max(last + every, start or last).astimezone(UTC)


def _read_expression_and_zone(row: Any) -> tuple[str, str]:
    """Return a periodic task's cron expression or interval, and its time zone."""
    if row.interval_id is not None:
        return str(_read_interval(row, _next_due_time(row))), "UTC"
    if row.crontab_id is not None:
        try:
            crontab = row.crontab.schedule
        except Exception as error:
            # Celery's parser and the time zone field raise unrelated types.
            raise InvalidSchedule(f"Beat can't read its crontab either: {error}") from None
        return to_cron_expression(crontab), str(crontab.tz)
    if row.solar_id is not None:
        raise InvalidSchedule(
            f"Solar schedules ({row.solar}) are not supported. Have a daily job compute the time "
            "and enqueue this job with using(at=…)."
        )
    raise InvalidSchedule("It has no schedule.")


def _read_interval(row: Any, start_at: datetime | None = None) -> Interval:
    interval = row.interval
    try:
        return Interval(timedelta(**{interval.period: interval.every}), start_at)
    except (CronError, OverflowError, TypeError) as error:
        problem = f"Its interval of {interval.every} {interval.period} is invalid: {error}"
        raise InvalidSchedule(problem) from None


def _find_job(task: str) -> JobDefinition:
    """Return the job named like a task, or with ``.jobs.`` in place of ``.tasks.``."""
    moved = task.replace(".tasks.", ".jobs.")
    for name in (task, moved):
        if (definition := registry.find(name)) is not None and not definition.is_foreign:
            return definition
    if registry.find(task) is not None:
        raise OperationError(f"{task} is a Celery task. Rewrite it as a job, or leave it to beat.")
    names = " or ".join(dict.fromkeys((task, moved)))
    raise OperationError(f"No job is named {names}. Declare one, or use @job(name={task!r}).")


def _read_column(row: Any, column: str, kind: type[Any]) -> Any:
    """Decode a column as beat does: kombu also restores datetimes, decimals and UUIDs."""
    text = getattr(row, column) or "null"
    loads = import_string("kombu.utils.json.loads")
    try:
        value = loads(text)
    except Exception:
        # A project can register decoders of its own, which may raise anything.
        value = text
    if value is None:
        return kind()
    if isinstance(value, kind):
        return tuple(value) if kind is list else value
    raise InvalidSchedule(f"Its {column} are not a JSON {kind.__name__}: {short_repr(text)}")


def to_cron_expression(crontab: Crontab) -> str:
    """Return the cron expression that is equivalent to a Celery crontab.

    If both the day of the month and the day of the week are restricted, Celery requires both to
    match, but cron only one. Whole weeks of a month can still be expressed: ``1#2`` is the second
    Monday.

    Raises:
        InvalidSchedule: There is no equivalent expression.
    """
    days = set(crontab.day_of_month)
    weekdays = set(crontab.day_of_week)
    day = _format_field(days, _DAYS_OF_MONTH)
    weekday = _format_field(weekdays, _DAYS_OF_WEEK)
    if "*" not in {day, weekday}:
        # Find the weeks of the month (days 1-7, 8-14 and so on) that the days fall in. The days
        # must fill those weeks completely.
        weeks = {_week_of_month(number) for number in days}
        days_in_weeks = {number for number in _DAYS_OF_MONTH if _week_of_month(number) in weeks}
        if days != days_in_weeks:
            raise InvalidSchedule(
                f"It restricts both the day of the month ({day}) and the day of the week "
                f"({weekday}). Celery requires both to match, but cron only one. Keep one in the "
                "schedule, and check the other in the job."
            )
        day = "*"
        weekday = ",".join(
            f"{number}#{week}" for week in sorted(weeks) for number in sorted(weekdays)
        )
    minute = _format_field(crontab.minute, range(60))
    hour = _format_field(crontab.hour, range(24))
    month = _format_field(crontab.month_of_year, range(1, 13))
    return f"{minute} {hour} {day} {month} {weekday}"


def _week_of_month(day: int) -> int:
    return (day - 1) // _DAYS_IN_WEEK + 1


def _format_field(values: Collection[int], possible: range) -> str:
    """Format a field's values in the shortest conventional form."""
    ordered = sorted(values)
    if ordered == list(possible):
        return "*"
    if len(ordered) >= _FEWEST_STEPS:
        step = ordered[1] - ordered[0]
        if step > 1 and ordered == list(possible[::step]):
            return f"*/{step}"
    # Within a run of consecutive values, each value minus its index is the same.
    runs = groupby(enumerate(ordered), key=lambda pair: pair[1] - pair[0])
    spans = [[value for _, value in run] for _, run in runs]
    return ",".join(f"{span[0]}-{span[-1]}" if len(span) > 1 else f"{span[0]}" for span in spans)
