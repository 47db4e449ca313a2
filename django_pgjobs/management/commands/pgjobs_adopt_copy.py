"""``manage.py pgjobs_adopt_copy``: keep a staging copy from running production's work."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.db import connections

from ...monitoring.database.schema import require_schema
from ...operations.copies import adopt_copy, require_copy
from ...store.copies.environment import find_original, read_environment
from ..interaction import add_no_input_option, shell_user, showing_progress
from ..shard_command import DatabaseCommand, add_shard_option, chosen_shards


class Command(DatabaseCommand):
    help = (
        "In a copy of another environment's database: cancel all unfinished jobs without their "
        "hooks, pause the stored schedules, and mark the database as this environment's."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_shard_option(parser)
        add_no_input_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        aliases = chosen_shards(options)
        for alias in aliases:
            require_schema(alias)
        # Ask even without a terminal, because an idle production database can look like a copy.
        if not options["no_input"] and options.get("interactive", True):
            self._confirm(aliases)
        with showing_progress(self.stderr, "Run the command again."):
            adoption = adopt_copy(shell_user(), aliases)
        lines = [
            f"cancelled jobs: {adoption.cancelled_jobs}",
            f"paused schedules: {adoption.paused_schedules}",
            f"stopped bulk actions: {adoption.stopped_bulk_actions}",
        ]
        self.write(adoption, lines, options)

    def _confirm(self, aliases: list[str]) -> None:
        with showing_progress(self.stderr, "Nothing was changed."):
            require_copy(aliases)
        databases = ", ".join(_describe(alias) for alias in aliases)
        self.ask(f"Cancel all unfinished jobs and pause the stored schedules in {databases}?")


def _describe(alias: str) -> str:
    info = connections[alias].connection.info
    description = f"{info.dbname!r} on {info.host}"
    if mark := read_environment(connections[alias]):
        description += f" (marked as {mark!r})"
    elif original := find_original(connections[alias]):
        description += f" (copied from {original!r})"
    else:
        description += " (not known to be a copy)"
    return description
