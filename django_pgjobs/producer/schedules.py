"""Schedules declared in code, by ``@job(cron=…)``, ``@job(every=…)`` or ``schedule()``."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any, Final

from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..definitions.schedules.declaration import Schedule, ScheduleOptions, declared
from ..exceptions import InvalidSchedule
from ..suggestions import suggest

#: Settings aren't read at import time. ``migrate`` checks the real size limit.
_ANY_SIZE: Final = 2**31

#: The schedule options that ``@job`` accepts. Its schedule uses the job's queue and priority.
SCHEDULE_OPTIONS: Final = frozenset(
    {"cron", "every", "start_at", "timezone"}
    | {"catch_up", "catch_up_limit", "overlap", "jitter", "expires"}
)


def declare_schedule(
    definition: JobDefinition,
    *,
    name: str | None = None,
    arguments: Mapping[str, Any] | None = None,
    **options: Any,
) -> Schedule:
    """Register a schedule for a job. The arguments are those of ``schedule()``.

    Raises:
        InvalidSchedule: it is invalid, or another schedule has the same name.
    """
    known = [field.name for field in dataclasses.fields(ScheduleOptions)]
    for option in options:
        if option not in known:
            raise InvalidSchedule(f"A schedule has no option {option!r}. {suggest(option, known)}")
    if options.get("cron") is None and options.get("every") is None:
        raise InvalidSchedule(
            f"A schedule of {definition.name} needs cron, such as cron='0 6 * * *', or every, "
            "such as every=timedelta(minutes=90)."
        )
    schedule = declared(
        definition,
        ScheduleOptions(**options),
        name=name,
        arguments={} if arguments is None else arguments,
        max_payload_bytes=_ANY_SIZE,
    )
    registry.add_schedule(schedule)
    return schedule
