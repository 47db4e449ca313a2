"""``manage.py pgjobs_cancel``: cancel jobs by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from ...administration.filters import UnfinishedFilter
from ...administration.operations import Cancellation, cancel, iter_cancellations
from ...states import FINAL, JobStatus
from ..arguments import instant
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand
from ..shell_user import shell_user


class Command(MatchingCommand[UnfinishedFilter, Cancellation]):
    help = "Cancel unfinished jobs. Running jobs are asked to stop."
    verb = "cancel"
    filters = ("job", "queue", "tenant", "status", "since", "until")

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        add_status_option(parser, (status for status in JobStatus if status not in FINAL))
        parser.add_argument("--since", type=instant, help="Only jobs enqueued since this time.")
        parser.add_argument("--until", type=instant, help="Only jobs enqueued before this time.")

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> UnfinishedFilter:
        return UnfinishedFilter(**filters)

    def apply(self, ids: list[int], options: dict[str, Any]) -> Cancellation:
        return cancel(shell_user(), ids, reason=options["reason"])

    def apply_in_batches(
        self, wanted: UnfinishedFilter, options: dict[str, Any]
    ) -> Iterator[Cancellation]:
        return iter_cancellations(shell_user(), wanted, reason=options["reason"])

    def report(self, results: list[Cancellation], options: dict[str, Any]) -> None:
        done = Cancellation.sum(results)
        lines = [f"cancelled: {len(done.cancelled)}", f"asked to stop: {len(done.requested)}"]
        if done.skipped:
            lines.append(f"skipped (finished, not found or locked): {len(done.skipped)}")
        self.write(done, lines, options)
