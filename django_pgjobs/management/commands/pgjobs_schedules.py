"""``manage.py pgjobs_schedules``: list, pause, resume, run or synchronize schedules."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Callable, Iterator
from dataclasses import asdict
from itertools import chain
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from ...administration.actors import Actor
from ...administration.declared_schedules import compare, synchronize
from ...administration.schedules import pause_schedule, resume_schedule, run_schedule
from ...conf import get_settings
from ...definitions.registry import registry
from ...definitions.schedules.previews import preview
from ...exceptions import InvalidSchedule
from ...models import CronSchedule
from ...observability.schema import require_schema
from ..output import add_json_option, write_result
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    help = "List schedules with their next scheduled times, or pause, resume, run or sync them."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("name", nargs="*", help="Schedule names. Defaults to all schedules.")
        parser.add_argument("--tenant", type=int, help="Only schedules of this tenant.")
        parser.add_argument("--next", type=int, default=1, help="How many upcoming times to show.")
        parser.add_argument("--cron", help="Only preview the next times of this cron expression.")
        parser.add_argument(
            "--timezone", default=settings.TIME_ZONE, help="For --cron. Defaults to TIME_ZONE."
        )
        only = parser.add_mutually_exclusive_group()
        only.add_argument("--pause", action="store_true", help="Pause the named schedules.")
        only.add_argument("--resume", action="store_true", help="Resume the named schedules.")
        only.add_argument("--run", action="store_true", help="Run the named schedules now.")
        only.add_argument(
            "--sync", action="store_true", help="Write the declared schedules to the database."
        )
        only.add_argument("--diff", action="store_true", help="Show what --sync would change.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        if options["cron"] is not None:
            return {}
        return self.divide_names(
            options, "name", lambda name: self._find(options | {"name": [name]})
        )

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            self._handle(options)
        except InvalidSchedule as error:
            raise CommandError(str(error)) from None

    def _handle(self, options: dict[str, Any]) -> None:
        if options["cron"] is not None:
            times = _next_times(options["cron"], options["timezone"], options["next"])
            write_result(self.stdout, times, _lines_of_times(times), options)
            return
        require_schema(get_settings().database)
        if options["sync"] or options["diff"]:
            changes = synchronize(registry) if options["sync"] else compare(registry)
            write_result(self.stdout, changes, [str(changes)], options)
            return
        actions: dict[str, Callable[[Actor, int], object]] = {
            "pause": pause_schedule,
            "resume": resume_schedule,
            "run": run_schedule,
        }
        chosen = [action for name, action in actions.items() if options[name]]
        if chosen and not options["name"]:
            raise CommandError("--pause, --resume and --run require at least one schedule name.")
        schedules = self._find(options)
        for schedule in schedules:
            for action in chosen:
                action(shell_user(), schedule.pk)
                schedule.refresh_from_db()
        facts = [_facts_of(schedule, options["next"]) for schedule in schedules]
        write_result(self.stdout, facts, chain.from_iterable(map(_lines_of, facts)), options)

    def _find(self, options: dict[str, Any]) -> list[CronSchedule]:
        found = CronSchedule.objects.order_by("name", "tenant_id")
        if options["tenant"] is not None:
            found = found.filter(tenant_id=options["tenant"])
        if not options["name"]:
            return list(found)
        rows = list(found.filter(name__in=options["name"]))
        missing = set(options["name"]) - {row.name for row in rows}
        if missing:
            raise CommandError(f"No such schedule: {', '.join(sorted(missing))}.")
        return rows


def _facts_of(schedule: CronSchedule, count: int) -> dict[str, Any]:
    """Return a schedule's fields, with its next scheduled times if it is going to fire."""
    fires = schedule.enabled and schedule.removed_at is None and not schedule.problem
    return {
        "name": schedule.name,
        "tenant": schedule.tenant_id,
        "job": schedule.job_name,
        "cron": schedule.cron_expression,
        "timezone": schedule.timezone,
        "removed": schedule.removed_at is not None,
        "paused": not schedule.enabled,
        "problem": schedule.problem,
        "next": _next_times(schedule.cron_expression, schedule.timezone, count) if fires else [],
    }


def _next_times(expression: str, timezone: str, count: int) -> list[dict[str, Any]]:
    return [asdict(tick) for tick in preview(expression, timezone, count=count)]


def _lines_of(facts: dict[str, Any]) -> Iterator[str]:
    tenant = f" of tenant {facts['tenant']}" if facts["tenant"] else ""
    yield f"{facts['name']}{tenant}: {facts['job']} at {facts['cron']} ({facts['timezone']})"
    if facts["removed"]:
        yield "  removed from code"
    elif facts["paused"]:
        yield "  paused"
    elif facts["problem"]:
        yield f"  {facts['problem']}"
    yield from _lines_of_times(facts["next"])


def _lines_of_times(times: list[dict[str, Any]]) -> Iterator[str]:
    for tick in times:
        yield f"  {tick['at']:%a %Y-%m-%d %H:%M:%S %Z %z}  {tick['note']}".rstrip()
