"""``manage.py pgjobs_sweep``: delete the files of large arguments that no job refers to."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...administration.sweeping import sweep
from ...exceptions import OperationError
from ..answers import add_json_option, write_answer
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    """Collect the garbage in the storage of arguments."""

    help = "Delete the files of large arguments from before yesterday that no job refers to."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--dry-run", action="store_true", help="Only count them.")
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            done = sweep(dry_run=options["dry_run"])
        except OperationError as error:
            raise CommandError(str(error)) from None
        verb = "would delete" if options["dry_run"] else "deleted"
        lines = [f"files from before yesterday in use: {done.used}", f"{verb}: {done.unused}"]
        write_answer(self.stdout, done, lines, options)
