"""``manage.py pgjobs_sweep``: delete the files of large arguments that no job refers to."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...operations.privacy.sweeping import sweep
from ..interaction import add_no_input_option, showing_progress
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    help = "Delete unused files of large arguments. Files from today and yesterday are kept."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--dry-run", action="store_true", help="Only count the files.")
        parser.add_argument(
            "--all-files",
            action="store_true",
            help="Also delete files that may be another installation's. Never use this on a "
            "shared storage.",
        )
        add_no_input_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        if not options["dry_run"] and self.is_interactive(options):
            with showing_progress(self.stderr, "Nothing was changed."):
                unused = sweep(dry_run=True, all_files=options["all_files"]).unused
            if unused:
                self.ask(f"Permanently delete the files that no job uses ({unused:,})?")
        with showing_progress(self.stderr, "Run the command again for the rest."):
            result = sweep(dry_run=options["dry_run"], all_files=options["all_files"])
        verb = "would delete" if options["dry_run"] else "deleted"
        lines = [f"files from before yesterday in use: {result.used}", f"{verb}: {result.unused}"]
        self.write({"used": result.used, "unused": result.unused}, lines, options)
        if result.foreign:
            self.warn(
                f"Files that another installation may need were kept ({result.foreign:,}). They "
                "were written for another database or address, or don't say for which. If nothing "
                "else uses this storage, delete them with --all-files."
            )
