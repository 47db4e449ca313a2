"""``manage.py pgjobs_schedules``: show, pause, resume, run or synchronise schedules."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Callable, Iterator
from dataclasses import asdict
from itertools import chain
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from ...administration.declared_schedules import compare, synchronise
from ...administration.schedules import pause_schedule, resume_schedule, run_schedule
from ...conf import get_settings
from ...definitions.registry import registry
from ...definitions.schedules.previews import preview
from ...exceptions import InvalidSchedule, OperationError
from ...models import CronSchedule
from ..answers import add_json_option, write_answer
from ..preflight import require_schema
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    """Show schedules with their next times, and act on them."""

    help = "Show schedules and when they are due next; pause, resume, run or synchronise them."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("name", nargs="*", help="Schedules; all unless given.")
        parser.add_argument("--tenant", type=int, help="Those of this tenant.")
        parser.add_argument("--next", type=int, default=1, help="How many times to show.")
        parser.add_argument("--cron", help="Show when this expression is due, and nothing else.")
        parser.add_argument("--timezone", default=settings.TIME_ZONE, help="Of --cron.")
        act = parser.add_mutually_exclusive_group()
        act.add_argument("--pause", action="store_true", help="Pause the schedules named.")
        act.add_argument("--resume", action="store_true", help="Resume the schedules named.")
        act.add_argument("--run", action="store_true", help="Enqueue the jobs of those named.")
        act.add_argument("--sync", action="store_true", help="Write what the code declares.")
        act.add_argument("--diff", action="store_true", help="Show what --sync would write.")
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
        except (InvalidSchedule, OperationError) as error:
            raise CommandError(str(error)) from None

    def _handle(self, options: dict[str, Any]) -> None:
        if options["cron"] is not None:
            times = _next_times(options["cron"], options["timezone"], options["next"])
            write_answer(self.stdout, times, _lines_of_times(times), options)
            return
        require_schema(get_settings().database)
        if options["sync"] or options["diff"]:
            changes = synchronise(registry) if options["sync"] else compare(registry)
            write_answer(self.stdout, changes, [str(changes)], options)
            return
        acts: dict[str, Callable[[Any, int], Any]] = {
            "pause": pause_schedule,
            "resume": resume_schedule,
            "run": run_schedule,
        }
        chosen = [act for name, act in acts.items() if options[name]]
        if chosen and not options["name"]:
            raise CommandError("Name the schedules.")
        schedules = self._find(options)
        for schedule in schedules:
            for act in chosen:
                act(shell_user(), schedule.pk)
                schedule.refresh_from_db()
        facts = [_facts_of(schedule, options["next"]) for schedule in schedules]
        write_answer(self.stdout, facts, chain.from_iterable(map(_lines_of, facts)), options)

    def _find(self, options: dict[str, Any]) -> list[CronSchedule]:
        found = CronSchedule.objects.order_by("name", "tenant_id")
        if options["tenant"] is not None:
            found = found.filter(tenant_id=options["tenant"])
        if not options["name"]:
            return list(found)
        rows = list(found.filter(name__in=options["name"]))
        missing = set(options["name"]) - {row.name for row in rows}
        if missing:
            raise CommandError(f"There is no schedule called {', '.join(sorted(missing))}.")
        return rows


def _facts_of(schedule: CronSchedule, count: int) -> dict[str, Any]:
    """Return what is known of a schedule, with its next times if it is going to fire."""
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
    return [asdict(slot) for slot in preview(expression, timezone, count=count)]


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
    for slot in times:
        yield f"  {slot['at']:%a %Y-%m-%d %H:%M:%S %Z %z}  {slot['note']}".rstrip()
