"""``manage.py pgjobs_reschedule``: change when waiting jobs may start, or run them now."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...administration.rescheduling import reschedule
from ...conf import get_settings
from ...observability.schema import require_schema
from ..arguments import add_ids_argument, future
from ..names import find_unknown_ids, refuse_unknown_ids
from ..output import add_json_option, write_result
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    help = "Change when waiting jobs may start. Without --at, they may start immediately."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_ids_argument(parser, "Ids of the jobs to reschedule.")
        parser.add_argument(
            "--at", type=future, help="Earliest start, such as 2026-02-28T03:00 or 2h (from now)."
        )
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
        refuse_unknown_ids(find_unknown_ids(done.skipped))
