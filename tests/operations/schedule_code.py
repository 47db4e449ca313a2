"""Code that declares schedules."""

from __future__ import annotations

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.definitions.schedules.declaration import ScheduleOptions, build_schedule


def report(kind: str = "long") -> None:
    """Do nothing."""


JOB = JobDefinition(name="shop.report", function=report, queue="reports", max_attempts=7)


def code(**schedules):
    """Return the registry of code that declares schedules, by name."""
    declaring = Registry()
    for name, options in schedules.items():
        arguments = options.pop("arguments", {})
        declaring.add_schedule(
            build_schedule(
                JOB,
                ScheduleOptions(**{"cron": "0 6 * * *", **options}),
                name=name,
                arguments=arguments,
                max_payload_bytes=10**9,
            )
        )
    return declaring
