"""``manage.py pgjobs_purge``: permanently delete jobs by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from django.core.management.base import CommandError

from ...administration.filters import JobFilter, UnfinishedFilter, UnsuccessfulFilter
from ...administration.operations import Purge, count_matching, iter_purges, purge
from ...states import JobStatus
from ..arguments import instant
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand
from ..shell_user import shell_user


class Command(MatchingCommand[JobFilter, Purge]):
    help = "Permanently delete jobs and their attempts. Running jobs are skipped."
    verb = "purge"
    filters = ("job", "queue", "tenant", "status", "since", "until")

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        excluded = {JobStatus.RUNNING, JobStatus.COMPLETED}
        statuses = (status for status in JobStatus if status not in excluded)
        add_status_option(parser, statuses, "Defaults to all unfinished jobs.")
        jobs = "Only jobs enqueued (if dead or cancelled: finished)"
        parser.add_argument("--since", type=instant, help=f"{jobs} since this time.")
        parser.add_argument("--until", type=instant, help=f"{jobs} before this time.")
        parser.add_argument("--no-input", action="store_true", help="Don't ask for confirmation.")

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> JobFilter:
        is_final = options["status"] in {JobStatus.DEAD, JobStatus.CANCELLED}
        return (UnsuccessfulFilter if is_final else UnfinishedFilter)(**filters)

    def confirm(self, wanted: JobFilter, options: dict[str, Any]) -> None:
        if options["no_input"]:
            return
        total = count_matching(None, wanted)
        try:
            answer = input(f"Permanently delete {total} jobs? This can't be undone. [yes/no] ")
        except EOFError:
            raise CommandError("Can't ask for confirmation. Use --no-input to skip it.") from None
        if answer != "yes":
            raise CommandError("Nothing was deleted.")

    def apply(self, ids: list[int], options: dict[str, Any]) -> Purge:
        return purge(shell_user(), ids, reason=options["reason"])

    def apply_in_batches(self, wanted: JobFilter, options: dict[str, Any]) -> Iterator[Purge]:
        return iter_purges(shell_user(), wanted, reason=options["reason"])

    def report(self, results: list[Purge], options: dict[str, Any]) -> None:
        done = Purge.sum(results)
        lines = [f"purged: {len(done.purged)}"]
        if done.skipped:
            lines.append(f"skipped (running, not found or locked): {len(done.skipped)}")
        self.write(done, lines, options)
