"""``manage.py pgjobs_reschedule``: give waiting jobs another time, or run them now."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError

from ...administration.rescheduling import reschedule
from ...conf import get_settings
from ...exceptions import OperationError
from ..answers import add_json_option, as_json
from ..arguments import instant
from ..preflight import require_schema
from ..shard_command import ShardCommand
from ..shell_user import shell_user


class Command(ShardCommand):
    """Reschedule waiting jobs."""

    help = "Give waiting jobs another time; without one, they may start at once."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("id", type=int, nargs="+", help="Jobs to reschedule.")
        parser.add_argument("--at", type=instant, help="Earliest start.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        try:
            done = reschedule(shell_user(), options["id"], at=options["at"])
        except OperationError as error:
            raise CommandError(str(error)) from None
        if options["json"]:
            self.stdout.write(as_json(asdict(done)))
            return
        self.stdout.write(f"rescheduled: {len(done.rescheduled)}")
        for name, ids in (
            ("would have expired by then", done.expiring),
            ("skipped (running, finished, unknown or busy)", done.skipped),
        ):
            if ids:
                self.stdout.write(f"{name}: {len(ids)}: {', '.join(map(str, ids))}")
