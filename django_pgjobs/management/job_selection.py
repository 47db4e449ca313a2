"""Base class of commands that select jobs by id or by a filter: cancel, redrive and purge."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterable
from typing import Any, ClassVar

from django.core.management.base import CommandError

from ..administration.bulk import ALL_AT_ONCE, Pace, ask
from ..administration.filters import JobFilter
from ..administration.operations import count_matching
from ..conf import get_settings
from ..exceptions import OperationError
from .answers import add_json_option, write_answer
from .preflight import require_schema
from .shard_command import ShardCommand
from .shell_user import shell_user


class MatchingCommand(ShardCommand):
    """Acts on jobs given by id, or on all that match a filter.

    Attributes:
        verb: for help texts, such as "cancel".
        filters: options that form the filter.
    """

    verb: ClassVar[str]
    filters: ClassVar[tuple[str, ...]]

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "id", type=int, nargs="*", help=f"Jobs to {self.verb}; or give a filter."
        )
        parser.add_argument("--job", help="Those of this name.")
        parser.add_argument("--queue", help="Those of this queue.")
        parser.add_argument("--tenant", type=int, help="Those of this tenant.")
        parser.add_argument("--all", action="store_true", help="All, if no filter is given.")
        parser.add_argument("--dry-run", action="store_true", help="Only count them.")
        parser.add_argument("--reason", default="", help="Why; kept in the audit log.")
        parser.add_argument(
            "--background", action="store_true", help="Have maintenance do it, and exit."
        )
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options) if options["id"] else super().divide(options)

    def handle(self, *args: Any, **options: Any) -> None:
        filters = {name: options[name] for name in self.filters if options[name] is not None}
        if bool(options["id"]) + bool(filters) + options["all"] != 1:
            raise CommandError("Give either ids of jobs, or a filter such as --job, or --all.")
        require_schema(get_settings().database)
        try:
            if not options["id"]:
                self.act_on_matching(filters, options)
            elif options["dry_run"]:
                raise CommandError("--dry-run counts what a filter finds; ids were given.")
            else:
                self.act_on(options["id"], options)
        except OperationError as error:
            raise CommandError(str(error)) from None

    def count(self, wanted: JobFilter, options: dict[str, Any]) -> None:
        """Print how many jobs match."""
        total = count_matching(None, wanted)
        self.answer({"matching": total}, [f"would {self.verb}: {total}"], options)

    def ask(self, wanted: JobFilter, options: dict[str, Any], *, pace: Pace = ALL_AT_ONCE) -> None:
        """Have maintenance act on the jobs that match."""
        total = count_matching(None, wanted)
        act = ask(
            shell_user(), self.verb, wanted, reason=options["reason"], pace=pace, total=total
        )
        text = f"maintenance will {self.verb}: {total} (entry {act.pk} of the log)"
        self.answer({"matching": total, "entry": act.pk}, [text], options)

    def answer(self, facts: Any, lines: Iterable[str], options: dict[str, Any]) -> None:
        """Print a result: lines for people, or facts as JSON."""
        write_answer(self.stdout, facts, lines, options)

    def act_on(self, ids: list[int], options: dict[str, Any]) -> None:
        """Act on the jobs of these ids."""
        raise NotImplementedError

    def act_on_matching(self, filters: dict[str, Any], options: dict[str, Any]) -> None:
        """Act on the jobs that match, or only count them."""
        raise NotImplementedError
