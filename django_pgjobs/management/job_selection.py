"""Base class for the commands that select jobs by id or by filter: cancel, redrive and purge."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterable, Iterator
from typing import Any, ClassVar, Generic, TypeVar

from django.core.management.base import CommandError

from ..administration.bulk import Pace, ask
from ..administration.filters import JobFilter
from ..administration.operations import count_matching
from ..conf import get_settings
from ..observability.schema import require_schema
from .arguments import add_job_filter_options, add_reason_option
from .job_facts import stored_status
from .output import add_json_option, write_result
from .shard_command import ShardCommand
from .shell_user import shell_user

Filter = TypeVar("Filter", bound=JobFilter)
Result = TypeVar("Result")


class MatchingCommand(ShardCommand, Generic[Filter, Result]):
    """Applies an action to the jobs given by id, or to all jobs that match a filter.

    Attributes:
        verb: the name of the action, such as "cancel".
        filters: the options that make up the filter.
    """

    verb: ClassVar[str]
    filters: ClassVar[tuple[str, ...]]

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "id", type=int, nargs="*", help=f"Ids of the jobs to {self.verb}. Or use filters."
        )
        add_job_filter_options(parser)
        parser.add_argument("--all", action="store_true", help="Select jobs without a filter.")
        parser.add_argument(
            "--dry-run", action="store_true", help="Count the matching jobs and change nothing."
        )
        add_reason_option(parser)
        parser.add_argument(
            "--background",
            action="store_true",
            help="Hand the work to the maintenance process as a bulk action, and exit.",
        )
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options) if options["id"] else super().divide(options)

    def handle(self, *args: Any, **options: Any) -> None:
        options["status"] = options["status"] and stored_status(options["status"])
        filters = {name: options[name] for name in self.filters if options[name] is not None}
        if bool(options["id"]) + bool(filters) + options["all"] != 1:
            raise CommandError("Specify exactly one of: job ids, filters such as --job, or --all.")
        require_schema(get_settings().database)
        if options["id"]:
            if options["dry_run"]:
                raise CommandError("--dry-run works with filters or --all, not with job ids.")
            self.report([self.apply(options["id"], options)], options)
            return
        wanted = self.make_filter(filters, options)
        if options["dry_run"]:
            total = count_matching(None, wanted)
            self.write({"matching": total}, [f"would {self.verb}: {total}"], options)
            return
        self.confirm(wanted, options)
        if options["background"]:
            self._request_bulk_action(wanted, options)
            return
        done: list[Result] = []
        try:
            done.extend(self.apply_in_batches(wanted, options))
        finally:
            # Report the finished batches even after Ctrl-C.
            self.report(done, options)

    def _request_bulk_action(self, wanted: Filter, options: dict[str, Any]) -> None:
        total, pace = count_matching(None, wanted), Pace(rate=options.get("rate"))
        action = ask(
            shell_user(), self.verb, wanted, reason=options["reason"], pace=pace, total=total
        )
        text = f"maintenance will {self.verb}: {total} (audit log entry {action.pk})"
        self.write({"matching": total, "entry": action.pk}, [text], options)

    def write(self, data: Any, lines: Iterable[str], options: dict[str, Any]) -> None:
        """Print ``lines``, or with ``--json`` print ``data``."""
        write_result(self.stdout, data, lines, options)

    def confirm(self, wanted: Filter, options: dict[str, Any]) -> None:
        """Ask for confirmation before a filter is applied. By default, there is none."""

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> Filter:
        """Return the filter for the given options."""
        raise NotImplementedError

    def apply(self, ids: list[int], options: dict[str, Any]) -> Result:
        """Apply the action to the jobs with these ids."""
        raise NotImplementedError

    def apply_in_batches(self, wanted: Filter, options: dict[str, Any]) -> Iterator[Result]:
        """Apply the action to the matching jobs, and yield the result of each batch."""
        raise NotImplementedError

    def report(self, results: list[Result], options: dict[str, Any]) -> None:
        """Print the combined results."""
        raise NotImplementedError
