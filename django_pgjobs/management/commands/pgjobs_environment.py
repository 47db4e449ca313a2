"""``manage.py pgjobs_environment``: show, rename or remove a database's environment mark."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_connection, get_settings
from ...monitoring.database.schema import require_schema
from ...operations.environment import change_mark, rename_environment
from ...store.copies.environment import find_original, read_environment
from ..interaction import shell_user
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Show or change which environment the database is marked with. No job is changed."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--rename-from",
            metavar="OLD_NAME",
            help="Replace this mark with PGJOBS['ENVIRONMENT']. Never use it on a copy.",
        )
        parser.add_argument(
            "--clear",
            action="store_true",
            help="Remove the mark, and accept a database that was moved, so that any worker may "
            "start. Never use it on a copy.",
        )

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        if options["clear"] and options["rename_from"] is not None:
            raise CommandError("Use either --rename-from or --clear, not both.")
        return options

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        if options["clear"]:
            change_mark(shell_user(), "")
        elif options["rename_from"] is not None:
            rename_environment(shell_user(), options["rename_from"])
        names = {
            "database": read_environment(get_connection()),
            "settings": get_settings().environment,
        }
        lines = [f"{source}: {name or '(none)'}" for source, name in names.items()]
        if original := find_original(get_connection()):
            lines.append(f"copy of: {original}")
        self.write(names | {"copy_of": original}, lines, options)
