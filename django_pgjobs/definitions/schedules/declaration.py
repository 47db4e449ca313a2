"""Schedule declaration: a job's cron expression or interval, time zone, policies and arguments."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any, Final, cast

from django.conf import settings as django_settings

from ...arguments.generated import check_scheduled
from ...arguments.inputs import from_schedule
from ...arguments.payloads import describe_invalid_arguments, encode_payload
from ...cron import dates, fields, intervals, timetables
from ...cron.policies import CatchUp, Overlap
from ...exceptions import InvalidPayload, InvalidSchedule
from ...parsing import convert_durations, make_plain
from ...parsing.tenants import tenant_id_with_key, tenant_problems
from ..definition import JobDefinition, expiry_problems, is_text, override_problems
from ..tenancy.arguments import tenant_of_arguments

MAX_NAME_BYTES: Final = 255
MAX_CATCH_UP_LIMIT: Final = 1_000
LONGEST_JITTER: Final = timedelta(hours=24)


class _Undeclared(str):
    """The default of ``overlap``: it equals ``"allow"``, but its type shows that it wasn't given.

    A row stores ``"allow"`` for both, and tells them apart by ``one_at_a_time``.
    """

    __slots__ = ()


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleOptions:
    """Options of a schedule: when it enqueues its job, and how.

    Durations may also be given in seconds or as text, and the time zone as a ``ZoneInfo``.

    Attributes:
        cron: five fields, six with seconds last, or a shortcut such as ``@daily``.
        every: the time between runs, in place of ``cron``.
        start_at: no run is scheduled before this. A naive datetime is in ``timezone``. It is the
            first run of ``every``, which otherwise counts from January 1, 1970, at 00:00 UTC.
        end_at: no run is scheduled after this. A date without a time includes that day.
        timezone: the IANA time zone of the expression. Defaults to ``TIME_ZONE``.
        tenant: the tenant of its jobs, as in ``using``, or 0 for none. Defaults to the argument
            that the job's ``tenant_by`` names.
        queue: overrides the job's queue.
        priority: overrides the job's priority.
        max_attempts: overrides the job's ``max_attempts``.
        catch_up: what to do about missed runs: ``skip``, ``catch_up`` or ``collapse``.
        catch_up_limit: how many missed runs to enqueue or list in the job's meta, 1 to 1000.
        overlap: what to do if the previous job is unfinished: ``allow``, ``skip`` or
            ``queue_one``. Without it, every time gets a run, and the runs wait for each other.
        jitter: the maximum delay added to each scheduled time, up to a day.
        expires: cancel a job that has not started this long after it became due.

    Raises:
        InvalidSchedule: a value is invalid, or the expression is never due.
    """

    cron: str | None = None
    every: timedelta | None = None
    start_at: datetime | None = None
    end_at: datetime | None = None
    timezone: str | None = None
    tenant: int = 0
    queue: str | None = None
    priority: int | None = None
    max_attempts: int | None = None
    catch_up: str = CatchUp.SKIP.value
    catch_up_limit: int = 100
    overlap: str = _Undeclared(Overlap.ALLOW.value)
    jitter: timedelta = timedelta(0)
    expires: timedelta | None = None

    def __post_init__(self) -> None:
        # make_plain() turns subclasses of int and str into the built-in types. That would lose the
        # key that a hashed tenant id carries, and the type _Undeclared, so restore both after it.
        tenant = tenant_id_with_key(self.tenant)
        declares_overlap = self.declares_overlap
        make_plain(self)
        if not declares_overlap:
            object.__setattr__(self, "overlap", _Undeclared(Overlap.ALLOW.value))
        object.__setattr__(self, "tenant", tenant)
        if problems := convert_durations(self, "every", "jitter", "expires"):
            raise InvalidSchedule(problems[0])
        # The order matters. First find the time zone, which a cron expression may name. Reading
        # the dates needs it, and the expression of an interval then needs the start date.
        zone = self.timezone
        if self.cron is not None:
            _expression, zone = timetables.read_timing(self.cron, self.timezone)
        for name in ("start_at", "end_at"):
            object.__setattr__(self, name, dates.read_date(name, getattr(self, name), zone))
        expression, timezone = timetables.read_timing(stored_expression(self), self.timezone)
        object.__setattr__(self, "timezone", timezone)
        if self.cron is not None:
            object.__setattr__(self, "cron", expression)
        if problems := _problems(self):
            raise InvalidSchedule(problems[0])

    @property
    def declares_overlap(self) -> bool:
        """Whether ``overlap`` was given, even as ``"allow"``."""
        return not isinstance(cast(object, self.overlap), _Undeclared | None)


def one_at_a_time(*, declares_overlap: bool) -> bool | None:
    """Return the value of the column ``one_at_a_time`` for a schedule that is saved now.

    True makes its runs wait for each other, although its ``overlap`` is "allow". Otherwise it is
    None, not False, as in the rows that are older than the column.
    """
    return None if declares_overlap else True


def stored_expression(options: ScheduleOptions) -> str:
    """Return the text that is stored for ``cron`` or ``every``, or raise InvalidSchedule."""
    every = options.every
    start_at = options.start_at
    if every is None and options.cron is not None:
        return options.cron
    if every is None or options.cron is not None:
        raise InvalidSchedule(
            "A schedule needs cron, such as cron='0 6 * * *', or every, such as "
            "every=timedelta(minutes=90), but not both."
        )
    try:
        return str(intervals.Interval(every, start_at))
    except fields.CronError as error:
        raise InvalidSchedule(f"The interval is invalid: {error}") from None


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """A schedule with its job and JSON arguments. Its name is unique per tenant."""

    name: str
    job_name: str
    payload: str = dataclasses.field(repr=False)
    payload_version: int
    options: ScheduleOptions

    @property
    def key(self) -> tuple[str, int]:
        """The unique key: name and tenant."""
        return self.name, self.options.tenant

    def columns(self, *, default_timezone: str) -> dict[str, Any]:
        """Return the columns of the schedule's row, without its name and tenant."""
        options = self.options
        timezone = options.timezone or default_timezone
        return {
            "job_name": self.job_name,
            "cron_expression": stored_expression(options),
            "timezone": timezone,
            # The start of an interval is part of its expression.
            "start_at": None if options.every else dates.in_utc(options.start_at, timezone),
            "end_at": dates.in_utc(options.end_at, timezone),
            "queue_name": options.queue or "",
            "priority": options.priority,
            "max_attempts": options.max_attempts,
            "payload": json.loads(self.payload),
            "payload_version": self.payload_version,
            "catch_up": str(options.catch_up),
            "catch_up_limit": options.catch_up_limit,
            "overlap": str(options.overlap),
            "one_at_a_time": one_at_a_time(declares_overlap=options.declares_overlap),
            "jitter": options.jitter,
            "expires": options.expires,
        }


def build_schedule(
    definition: JobDefinition,
    options: ScheduleOptions,
    *,
    name: str | None,
    arguments: Mapping[str, Any],
    max_payload_bytes: int,
    has_explicit_tenant: bool = False,
) -> Schedule:
    """Build a schedule. Its name and unset options default to those of the job.

    The row then has everything that the maintenance process needs, even without the job's code.
    With ``has_explicit_tenant``, even tenant 0 overrides the job's ``tenant_by``.

    Raises:
        InvalidSchedule: the name is invalid, or the arguments do not match the handler.
    """
    name = definition.name if name is None else name
    if not is_text(name, MAX_NAME_BYTES):
        raise InvalidSchedule(
            f"A schedule name must be a string of 1 to {MAX_NAME_BYTES} bytes without NUL, "
            f"not {name!r}."
        )
    if not isinstance(arguments, Mapping) or not all(isinstance(key, str) for key in arguments):
        raise InvalidSchedule(
            f"Invalid schedule {name!r}: arguments must be a dict with parameter names as keys, "
            f"not {describe_invalid_arguments(arguments)}."
        )
    try:
        bound = from_schedule(definition.receiver, definition.bind((), dict(arguments)))
        payload = encode_payload(bound, max_bytes=max_payload_bytes)
        check_scheduled(definition.receiver, arguments)
        tenant = options.tenant
        if not (tenant or has_explicit_tenant):
            tenant = tenant_of_arguments(definition, bound)
    except InvalidPayload as error:
        raise InvalidSchedule(f"Invalid schedule {name!r}: {error}") from error
    options = dataclasses.replace(
        options,
        tenant=tenant,
        queue=options.queue or definition.queue,
        priority=definition.priority if options.priority is None else options.priority,
        max_attempts=options.max_attempts or definition.max_attempts,
    )
    return Schedule(
        name=name,
        job_name=definition.name,
        payload=payload,
        payload_version=definition.payload_version,
        options=options,
    )


def policy_problems(catch_up: object, overlap: object) -> list[str]:
    """Validate a schedule's ``catch_up`` and ``overlap`` policies."""
    problems = []
    if catch_up not in CatchUp.values:
        problems.append(f"catch_up must be one of {', '.join(CatchUp.values)}, not {catch_up!r}.")
    if overlap not in Overlap.values:
        problems.append(f"overlap must be one of {', '.join(Overlap.values)}, not {overlap!r}.")
    if catch_up == CatchUp.CATCH_UP and overlap != Overlap.ALLOW:
        problems.append(
            "catch_up='catch_up' requires overlap='allow', because it enqueues several jobs at "
            "once. To run one job for all missed times, use catch_up='collapse'."
        )
    return problems


def _problems(options: ScheduleOptions) -> list[str]:
    problems = policy_problems(options.catch_up, options.overlap)
    problems += override_problems(options.queue, options.priority, options.max_attempts)
    problems += tenant_problems(options.tenant)
    limit = options.catch_up_limit
    if type(limit) is not int or not 1 <= limit <= MAX_CATCH_UP_LIMIT:
        problems.append(f"catch_up_limit must be from 1 to {MAX_CATCH_UP_LIMIT}, not {limit!r}.")
    jitter = options.jitter
    if not isinstance(jitter, timedelta) or not timedelta(0) <= jitter <= LONGEST_JITTER:
        problems.append(f"jitter must be a timedelta of 0 to 24 hours, not {jitter!r}.")
    if options.expires is not None:
        problems += expiry_problems(options.expires)
    return problems + _date_problems(options)


def _date_problems(options: ScheduleOptions) -> list[str]:
    start = options.start_at
    end = options.end_at
    if start is None or end is None:
        return []
    if bool(start.tzinfo) != bool(end.tzinfo):
        zone = timetables.get_zone(options.timezone or django_settings.TIME_ZONE)
        start, end = (
            bound if bound.tzinfo else bound.replace(tzinfo=zone) for bound in (start, end)
        )
    return [f"end_at ({end}) is before start_at ({start})."] if end < start else []
