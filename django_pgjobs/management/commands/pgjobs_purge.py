"""``manage.py pgjobs_purge``: permanently delete jobs by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...operations.actions import Purge
from ...states import JobStatus
from ..arguments import add_period_options
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand


class Command(MatchingCommand[Purge]):
    help = "Permanently delete jobs and their attempts. Running jobs are skipped."
    verb = "purge"
    question = "Permanently delete {jobs}? This can't be undone."

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        excluded = {JobStatus.RUNNING, JobStatus.COMPLETED}
        statuses = (status for status in JobStatus if status not in excluded)
        add_status_option(parser, statuses, "Defaults to all unfinished jobs.")
        add_period_options(parser, "enqueued (if dead or cancelled: finished)")

    def needs_confirmation(self, options: dict[str, Any]) -> bool:
        if options["id"]:
            return self.is_interactive(options)
        # Ask even without a terminal, because a filter can delete any number of jobs.
        return not options["no_input"] and options.get("interactive", True)

    def report(self, results: list[Purge], options: dict[str, Any]) -> None:
        total = Purge.sum(results)
        lines = [f"purged: {len(total.purged)}"]
        if total.skipped:
            lines.append(f"skipped (running, not found or locked): {len(total.skipped)}")
        self.write(total, lines, options)
