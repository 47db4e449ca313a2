"""``manage.py pgjobs_schedules``: list, pause, resume, run or synchronize schedules.

A schedule's *facts* are a dict of its fields and next times. ``--json`` prints that dict, and the
text output is formatted from it.
"""

from __future__ import annotations

from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from itertools import chain
from typing import Any, Final

from django.conf import settings
from django.core.management.base import CommandError
from django.db.models import QuerySet

from ...cron.dates import in_utc, read_date, warn_of_past_end
from ...cron.mistakes import find_mistakes
from ...cron.previews import MAX_COUNT, preview
from ...cron.timetables import read_timing
from ...definitions.registry import registry
from ...exceptions import InvalidSchedule, ShardUnavailable
from ...models import CronSchedule
from ...monitoring.database.schema import require_schema
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.actions.schedules import pause_schedule, resume_schedule, run_schedule
from ...operations.schedules.declared_schedules import compare, synchronize
from ...operations.schedules.schedule_warnings import list_schedule_warnings
from ...operations.schedules.upcoming import is_active, list_upcoming, local_dates
from ...operations.schedules.waiting_runs import list_waiting_runs
from ...operations.tenant_names import format_tenant
from ...parsing import parse_list
from ...parsing.suggestions import nearest
from ...shards import ask_each
from ..arguments import Tenants, add_reason_option, integer, tenant
from ..interaction import add_no_input_option, shell_user
from ..job_selection import check_tenant_keyword
from ..shard_command import ShardCommand, chosen_shards

_ACTIONS: Final[dict[str, Callable[..., object]]] = {
    "pause": pause_schedule,
    "resume": resume_schedule,
    "run": run_schedule,
}

#: How many ids of a schedule's waiting runs are printed.
_MAX_LISTED_RUNS: Final = 20


class Command(ShardCommand):
    help = "List schedules with their next scheduled times, or pause, resume, run or sync them."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("name", nargs="*", help="Schedule names. Defaults to all schedules.")
        parser.add_argument(
            "--tenant", action=Tenants, type=tenant, help="Only these tenants' schedules."
        )
        parser.add_argument(
            "--next", type=_count_of_times, default=1, help="How many upcoming times to show."
        )
        parser.add_argument("--timezone", help="For --cron. Defaults to TIME_ZONE.")
        parser.add_argument("--start-at", help="For --cron: leave out earlier times.")
        parser.add_argument("--end-at", help="For --cron: leave out later times.")
        exclusive = parser.add_mutually_exclusive_group()
        exclusive.add_argument(
            "--cron",
            help="Only preview this cron expression, or an interval such as '@every 90m'.",
        )
        exclusive.add_argument("--pause", action="store_true", help="Pause the named schedules.")
        exclusive.add_argument("--resume", action="store_true", help="Resume the named schedules.")
        exclusive.add_argument("--run", action="store_true", help="Run the named schedules now.")
        exclusive.add_argument(
            "--sync", action="store_true", help="Write the declared schedules to the database."
        )
        exclusive.add_argument(
            "--diff", action="store_true", help="Show what --sync would change."
        )
        add_reason_option(parser)
        add_no_input_option(parser)

    def execute(self, *args: Any, **options: Any) -> Any:
        if any(options.get(name) for name in _ACTIONS):
            check_tenant_keyword(options)
        return super().execute(*args, **options)

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        action = next((name for name in _ACTIONS if options[name]), None)
        if action and options["name"] and not options["tenant"] and self.is_interactive(options):
            self._confirm_tenants(action, _with_full_names(options))
        return options

    def _confirm_tenants(self, action: str, options: dict[str, Any]) -> None:
        """Ask for confirmation if a name matches the schedules of several tenants.

        This reads all shards, so that the operator is asked only once.
        """

        def read() -> list[tuple[str, int, bool]]:
            rows = CronSchedule.objects.filter(name__in=options["name"], removed_at=None)
            return list(rows.values_list("name", "tenant_id", "enabled"))

        try:
            answers = ask_each(read, chosen_shards(options))
        except ShardUnavailable as outage:
            # The command reports the shard that is down when it gets there.
            answers = outage.answers
        rows = list(chain.from_iterable(answers.values()))
        distinct_names = {name for name, _tenant, _enabled in rows}
        # A name is unique within its tenant, so a repeated one belongs to several tenants.
        if len(rows) > len(distinct_names):
            tenants = len({tenant for _, tenant, _ in rows})
            paused = sum(not enabled for _, _, enabled in rows)
            self.ask(
                f"{action.capitalize()} {len(rows):,} schedules of {tenants:,} tenants "
                f"({paused:,} paused now)? To select one tenant, use --tenant."
            )

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        if options["cron"] is not None:
            return {}
        options = _with_full_names(options)
        return self.divide_names_by_shard(
            options, "name", lambda name: self._find(options | {"name": [name]})
        )

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            self._handle(options)
        except InvalidSchedule as error:
            raise CommandError(str(error)) from None

    def _handle(self, options: dict[str, Any]) -> None:
        self._warn_of_unused(options)
        if options["cron"] is not None:
            self._print_preview(options)
            return
        require_schema()
        if options["sync"] or options["diff"]:
            changes = synchronize(registry) if options["sync"] else compare(registry)
            self.write(changes, [str(changes)], options)
        else:
            self._apply_and_list(options)

    def _print_preview(self, options: dict[str, Any]) -> None:
        """Print the next times of the expression given with ``--cron``."""
        times = _preview(options)
        for warning in warn_of_past_end(_read_end(options)):
            self.warn(warning)
        warnings = _format_warnings(find_mistakes(options["cron"]))
        self.write(times, chain(warnings, _format_times(times)), options)

    def _apply_and_list(self, options: dict[str, Any]) -> None:
        """Pause, resume or run the selected schedules if an option says so, and list them."""
        actions = [action for name, action in _ACTIONS.items() if options[name]]
        if actions and not options["name"]:
            raise CommandError("--pause, --resume and --run require at least one schedule name.")
        schedules = self._find(_with_full_names(options))
        all_facts = []
        for schedule in schedules:
            enqueued = {}
            for action in actions:
                result = action(shell_user(), schedule.pk, reason=options["reason"])
                enqueued = {"enqueued": result} if options["run"] else {}
                schedule.refresh_from_db()
            all_facts.append(_schedule_facts(schedule, options["next"]) | enqueued)
        if options["pause"]:
            _add_waiting_runs(schedules, all_facts)
        tenants = [] if options["json"] else [schedule.tenant_id for schedule in schedules]
        names = read_tenant_labels(tenants, shows_payloads=True)
        lines = (line for facts in all_facts for line in _format_schedule(facts, names))
        self.write(all_facts, lines, options)

    def _warn_of_unused(self, options: dict[str, Any]) -> None:
        for name in ("timezone", "start_at", "end_at"):
            if options[name] is not None and options["cron"] is None:
                flag = f"--{name.replace('_', '-')}"
                self.stderr.write(f"{flag} is ignored: it applies only to --cron.")
        is_about_all = options["cron"] is not None or options["sync"] or options["diff"]
        if is_about_all and (options["name"] or options["tenant"]):
            self.stderr.write("Names and --tenant are ignored by --cron, --sync and --diff.")

    def _find(self, options: dict[str, Any]) -> list[CronSchedule]:
        schedules = _filter_by_tenant(options).order_by("name", "tenant_id")
        if not options["name"]:
            return list(schedules)
        rows = list(schedules.filter(name__in=options["name"]))
        missing = set(options["name"]) - {row.name for row in rows}
        if missing:
            raise CommandError(f"No such schedule: {', '.join(sorted(missing))}.")
        return rows


def _filter_by_tenant(options: dict[str, Any]) -> QuerySet[CronSchedule]:
    rows = CronSchedule.objects.all()
    return rows.filter(tenant_id__in=options["tenant"]) if options["tenant"] else rows


def _with_full_names(options: dict[str, Any]) -> dict[str, Any]:
    """Replace short schedule names with full ones, looking at the schedules of all shards."""
    if not options["name"]:
        return options
    try:
        names_by_shard = ask_each(
            lambda: set(_filter_by_tenant(options).values_list("name", flat=True).distinct()),
            chosen_shards(options),
        )
    except ShardUnavailable:
        # The shard that is down may have a better match, so only exact names are safe.
        return options
    return options | {
        "name": _resolve_names(options["name"], set().union(*names_by_shard.values()))
    }


def _count_of_times(text: str) -> int:
    count = integer(text)
    if not 0 <= count <= MAX_COUNT:
        raise ArgumentTypeError(f"must be an integer from 0 to {MAX_COUNT:,}, not {text!r}")
    return count


def _resolve_names(texts: list[str], known_names: set[str]) -> list[str]:
    """Return the full name for each typed one, which may differ in case or omit the module."""
    names = []
    problems = []
    typed_names = []
    for text in texts:
        # A name may contain a comma.
        typed_names += [text] if text in known_names else parse_list(text)
    for name in typed_names:
        matches = sorted(
            full_name
            for full_name in known_names
            if f".{full_name}".lower().endswith(f".{name}".lower())
        )
        if name in known_names:
            names.append(name)
        elif len(matches) == 1:
            names.append(matches[0])
        elif matches:
            problems.append(f"{name!r} matches several schedules: {', '.join(matches)}.")
        else:
            problems.append(_explain_unknown(name, known_names))
    if problems or not names:
        raise CommandError(" ".join(problems) or "The schedule name is empty.")
    return names


def _explain_unknown(name: str, known_names: set[str]) -> str:
    short_names = {full_name.rpartition(".")[2] for full_name in known_names}
    problem = f"No such schedule: {name!r}."
    if guess := nearest(name, known_names | short_names):
        return f"{problem} Did you mean {guess!r}?"
    return problem


def _schedule_facts(schedule: CronSchedule, count: int) -> dict[str, Any]:
    """Return a schedule's fields, with its next scheduled times if it is going to fire."""
    fires = is_active(schedule) and not schedule.problem
    start_at, end_at = local_dates(schedule)
    problem = schedule.problem
    times = []
    try:
        if fires:
            # Start after the last scheduled time that was handled. If the clock was set back, that
            # is in the future, and the times before it don't fire again.
            now = datetime.now(UTC)
            after = max(now, (schedule.last_slot_at or now).astimezone(UTC))
            times = [asdict(due) for due in list_upcoming(schedule, count, after)]
    except InvalidSchedule as error:
        # The row has no stored problem, because the maintenance process has not seen it yet.
        problem = str(error)
    return {
        "name": schedule.name,
        "tenant": schedule.tenant_id,
        "job": schedule.job_name,
        "cron": schedule.cron_expression,
        "timezone": schedule.timezone,
        "start_at": start_at,
        "end_at": end_at,
        "ended": schedule.has_ended,
        "removed": schedule.removed_at is not None,
        "paused": not schedule.enabled,
        "problem": problem,
        "warnings": list_schedule_warnings(schedule),
        "next": times,
    }


def _add_waiting_runs(schedules: list[CronSchedule], facts: list[dict[str, Any]]) -> None:
    waiting = list_waiting_runs(schedules)
    for schedule, schedule_facts in zip(schedules, facts, strict=True):
        if waiting[schedule.pk]:
            schedule_facts["waiting"] = waiting[schedule.pk]


def _preview(options: dict[str, Any]) -> list[dict[str, Any]]:
    dates = {name: options[name] for name in ("start_at", "end_at")}
    times = preview(options["cron"], options["timezone"], count=options["next"], **dates)
    return [asdict(due) for due in times]


def _read_end(options: dict[str, Any]) -> datetime | None:
    """Return ``--end-at`` in UTC, read in the time zone of the previewed schedule."""
    _expression, named_zone = read_timing(options["cron"], options["timezone"])
    zone = named_zone or settings.TIME_ZONE
    return in_utc(read_date("end_at", options["end_at"], zone), zone)


def _format_schedule(facts: dict[str, Any], names: dict[int, str]) -> Iterator[str]:
    whose = f" of tenant {format_tenant(facts['tenant'], names)}" if facts["tenant"] else ""
    dates = (("from", facts["start_at"]), ("until", facts["end_at"]))
    when = f"{facts['cron']} ({facts['timezone']})"
    when += "".join(f" {word} {date:%Y-%m-%d %H:%M:%S}" for word, date in dates if date)
    yield f"{facts['name']}{whose}: {facts['job']} at {when}"
    if "enqueued" in facts:
        yield f"  enqueued: {facts['enqueued']}"
    if facts["removed"]:
        yield "  removed from code"
    elif facts["paused"]:
        yield "  paused"
    elif facts["ended"]:
        yield "  ended"
    elif facts["problem"]:
        yield f"  {facts['problem']}"
    if "waiting" in facts:
        yield from _format_waiting_runs(facts["waiting"])
    yield from _format_warnings(facts["warnings"])
    yield from _format_times(facts["next"])


def _format_waiting_runs(ids: list[int]) -> Iterator[str]:
    runs = "1 run is" if len(ids) == 1 else f"{len(ids):,} runs are"
    yield f"  {runs} still waiting, and will start unless cancelled:"
    yield f"  manage.py pgjobs_cancel {' '.join(map(str, ids[:_MAX_LISTED_RUNS]))}"
    if len(ids) > _MAX_LISTED_RUNS:
        yield f"  Those are the first {_MAX_LISTED_RUNS}. Add --json to list all."


def _format_warnings(warnings: list[str]) -> list[str]:
    return [f"  Warning: {warning}" for warning in warnings]


def _format_times(times: list[dict[str, Any]]) -> Iterator[str]:
    for due in times:
        yield f"  {due['at']:%a %Y-%m-%d %H:%M:%S %Z %z}  {due['note']}".rstrip()
