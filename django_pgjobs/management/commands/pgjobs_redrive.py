"""``manage.py pgjobs_redrive``: manually retry dead or cancelled jobs, by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from ...administration.filters import UnsuccessfulFilter
from ...administration.operations import Redrive, iter_redrives, redrive
from ..arguments import above_zero, instant
from ..job_selection import MatchingCommand
from ..shell_user import shell_user

#: The maximum number of ids to print per line.
_SHOWN = 100


class Command(MatchingCommand[UnsuccessfulFilter, Redrive]):
    help = "Retry dead or cancelled jobs: make them pending again, with a full set of attempts."
    verb = "redrive"
    filters = ("job", "queue", "tenant", "fingerprint", "since", "until")

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument(
            "--status",
            choices=["dead", "cancelled"],
            default="dead",
            help="The status of the jobs that filters and --all select. Defaults to dead.",
        )
        parser.add_argument("--fingerprint", help="Only jobs with this error fingerprint.")
        parser.add_argument("--since", type=instant, help="Only jobs finished since this time.")
        parser.add_argument("--until", type=instant, help="Only jobs finished before this time.")
        parser.add_argument("--rate", type=above_zero, help="Maximum number of jobs per second.")

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> UnsuccessfulFilter:
        return UnsuccessfulFilter(status=options["status"], **filters)

    def apply(self, ids: list[int], options: dict[str, Any]) -> Redrive:
        return redrive(shell_user(), ids, reason=options["reason"])

    def apply_in_batches(
        self, wanted: UnsuccessfulFilter, options: dict[str, Any]
    ) -> Iterator[Redrive]:
        return iter_redrives(shell_user(), wanted, rate=options["rate"], reason=options["reason"])

    def report(self, results: list[Redrive], options: dict[str, Any]) -> None:
        done = Redrive.sum(results)
        lines = [f"redriven: {len(done.redriven)}"]
        for label, ids in (
            ("conflicting (an unfinished job holds the idempotency key)", done.conflicting),
            ("skipped (neither dead nor cancelled)", done.skipped),
        ):
            if ids:
                shown = ", ".join(map(str, ids[:_SHOWN])) + (", …" if len(ids) > _SHOWN else "")
                lines.append(f"{label}: {len(ids)}: {shown}")
        self.write(done, lines, options)
