"""``manage.py pgjobs_reschedule``: change when waiting jobs may start, or run them now."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...administration.rescheduling import reschedule
from ...conf import get_settings
from ...observability.schema import require_schema
from ..arguments import instant
from ..output import add_json_option, write_result
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    help = "Change when waiting jobs may start. Without --at, they may start immediately."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("id", type=int, nargs="+", help="Ids of the jobs to reschedule.")
        parser.add_argument("--at", type=instant, help="Earliest start, such as 2026-02-28T03:00.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        done = reschedule(shell_user(), options["id"], at=options["at"])
        lines = [f"rescheduled: {len(done.rescheduled)}"]
        for label, ids in (
            ("would have expired by then", done.expiring),
            ("skipped (running, finished, not found or locked)", done.skipped),
        ):
            if ids:
                lines.append(f"{label}: {len(ids)}: {', '.join(map(str, ids))}")
        write_result(self.stdout, done, lines, options)
