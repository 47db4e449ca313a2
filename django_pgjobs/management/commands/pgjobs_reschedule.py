"""``manage.py pgjobs_reschedule``: change when waiting jobs may start, or run them now."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...operations.actions.rescheduling import Rescheduling
from ...states import FINAL, JobStatus
from ..arguments import add_period_options, future
from ..job_facts import add_status_option
from ..job_selection import MatchingCommand
from ..names import list_ids


class Command(MatchingCommand[Rescheduling]):
    help = "Change when waiting jobs may start. Without --at, they may start immediately."
    verb = "reschedule"
    question = "Reschedule {jobs}? The current times will be lost."

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument(
            "--at", type=future, help="Earliest start, such as 2026-02-28T03:00 or 2h (from now)."
        )
        started = {*FINAL, JobStatus.RUNNING}
        add_status_option(parser, (status for status in JobStatus if status not in started))
        add_period_options(parser, "enqueued")
        parser.add_argument(
            "--replay",
            action="store_true",
            help="Instead, replay waiting workflows now. A wait still in the code goes on.",
        )

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        if options["replay"]:
            if options["at"]:
                raise CommandError("--replay can't be combined with --at.")
            self.verb = "replay"
            self.question = "Replay the waiting workflows among {jobs}?"
        return super().prepare(options)

    def action_options(self, options: dict[str, Any]) -> dict[str, Any]:
        return {"at": options["at"].isoformat()} if options["at"] else {}

    def report(self, results: list[Rescheduling], options: dict[str, Any]) -> None:
        total = Rescheduling.sum(results)
        # Rescheduling changes a job's status, so it can match two of the listed statuses in turn.
        # Remove the duplicates in place, because the result is frozen.
        total.rescheduled[:] = dict.fromkeys(total.rescheduled)
        done = "replayed" if options["replay"] else "rescheduled"
        unfit = "not waiting" if options["replay"] else "running, suspended, finished"
        lines = [f"{done}: {len(total.rescheduled)}"]
        for label, ids in (
            ("would have expired by then", total.expiring),
            (f"skipped ({unfit}, not found or locked)", total.skipped),
        ):
            if ids:
                lines.append(f"{label}: {len(ids)}: {list_ids(ids)}")
        self.write(total, lines, options)
