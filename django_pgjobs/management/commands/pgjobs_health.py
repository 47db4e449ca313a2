"""``manage.py pgjobs_health``: print the health of the deployment, for a person or as JSON."""

from __future__ import annotations

import json
import sys
from argparse import ArgumentParser
from datetime import timedelta
from shutil import get_terminal_size
from textwrap import fill
from typing import Any

from ...monitoring.durations import duration
from ...monitoring.status.health_report import report_health
from ..output import one_line, write_table
from ..shard_command import PrintingCommand, add_shard_option, chosen_shards


class Command(PrintingCommand):
    help = "Show the health of queues, workers and maintenance. Exits with 1 on problems."
    has_json_option = False

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_shard_option(parser)
        form = parser.add_mutually_exclusive_group()
        form.add_argument("--json", action="store_true", help="Print JSON, even on a terminal.")
        form.add_argument("--text", action="store_true", help="Print text, even to a pipe.")

    def handle(self, *args: Any, **options: Any) -> None:
        health = report_health(chosen_shards(options))
        if options["text"] or (self.stdout.isatty() and not options["json"]):
            self._print_problems(health["problems"])
            # Without shards, the report itself describes the only database.
            for alias, shard in health.get("shards", {"": health}).items():
                # A shard that couldn't be read has no vitals.
                if "vitals" in shard:
                    self.stdout.write(f"\n-- {alias}" if alias else "")
                    self._print_state(shard)
        else:
            self.stdout.write(json.dumps(health, indent=2))
        if not health["is_healthy"]:
            sys.exit(1)

    def _print_problems(self, problems: list[str]) -> None:
        if not problems:
            self.stdout.write(self.style.SUCCESS("Healthy: no problems."))
            return
        plural = "s" if len(problems) > 1 else ""
        self.stdout.write(self.style.ERROR(f"{len(problems)} problem{plural}:"))
        for number, problem in enumerate(problems, 1):
            # Names and commands stay in one piece, so that they can be copied.
            text = fill(
                f"{number:2}. {one_line(problem)}",
                get_terminal_size().columns,
                subsequent_indent="    ",
                break_long_words=False,
                break_on_hyphens=False,
            )
            self.stdout.write(text)

    def _print_state(self, health: dict[str, Any]) -> None:
        vitals = health["vitals"]
        self.stdout.write(f"workers: {vitals['workers']}")
        self.stdout.write(f"maintenance: {one_line(vitals['leader_id'] or 'not running')}")
        if health["queues"]:
            self.stdout.write("")
            titles = ("QUEUE", "PENDING", "RUNNING", "OLDEST", "WORKERS", "SLOTS", "PAUSED")
            write_table(self.stdout, titles, map(_queue_row, health["queues"]))


def _queue_row(queue: dict[str, Any]) -> tuple[object, ...]:
    age = queue["oldest_pending_age_seconds"]
    return (
        queue["queue"],
        str(queue["pending"]) + ("+" if queue["has_more_pending"] else ""),
        queue["running"],
        None if age is None else duration(timedelta(seconds=age)),
        queue["workers"],
        queue["slots"],
        "yes" if queue["is_paused"] else "",
    )
