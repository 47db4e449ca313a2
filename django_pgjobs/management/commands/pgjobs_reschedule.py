"""``manage.py pgjobs_reschedule``: change when waiting jobs may start, or run them now."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from ...administration.filters import UnfinishedFilter
from ...administration.operations.rescheduling import Rescheduling, reschedule
from ...administration.operations.selection import find_batches
from ...states import FINAL, JobStatus
from ..arguments import add_period_options, future
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand
from ..names import list_ids


class Command(MatchingCommand[UnfinishedFilter, Rescheduling]):
    help = "Change when waiting jobs may start. Without --at, they may start immediately."
    verb = "reschedule"
    filters = ("job", "queue", "tenant", "status", "since", "until")
    question = "Reschedule {jobs}? The current times will be lost."

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument(
            "--at", type=future, help="Earliest start, such as 2026-02-28T03:00 or 2h (from now)."
        )
        started = {*FINAL, JobStatus.RUNNING}
        add_status_option(parser, (status for status in JobStatus if status not in started))
        add_period_options(parser, "enqueued")

    def action_options(self, options: dict[str, Any]) -> dict[str, Any]:
        return {"at": options["at"].isoformat()} if options["at"] else {}

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> UnfinishedFilter:
        return UnfinishedFilter(**filters)

    def apply(self, ids: list[int], options: dict[str, Any]) -> Rescheduling:
        return reschedule(self.actor, ids, at=options["at"], reason=options["reason"])

    def apply_in_batches(
        self, wanted: UnfinishedFilter, options: dict[str, Any]
    ) -> Iterator[Rescheduling]:
        return (self.apply([*ids], options) for ids in find_batches(self.actor, wanted))

    def report(self, results: list[Rescheduling], options: dict[str, Any]) -> None:
        # Rescheduling changes a job's status, so it can match two of the listed statuses in turn.
        done = Rescheduling(
            rescheduled=list(dict.fromkeys(one for part in results for one in part.rescheduled)),
            expiring=[one for part in results for one in part.expiring],
            skipped=[one for part in results for one in part.skipped],
        )
        lines = [f"rescheduled: {len(done.rescheduled)}"]
        for label, ids in (
            ("would have expired by then", done.expiring),
            ("skipped (running, finished, not found or locked)", done.skipped),
        ):
            if ids:
                lines.append(f"{label}: {len(ids)}: {list_ids(ids)}")
        self.write(done, lines, options)
