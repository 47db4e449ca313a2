"""``manage.py pgjobs_redrive``: manually retry dead or cancelled jobs, by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...administration.operations import Redrive
from ..arguments import above_zero, add_period_options
from ..job_selection import MatchingCommand
from ..names import list_ids
from ..options import Many


class Command(MatchingCommand[Redrive]):
    help = "Retry dead or cancelled jobs: make them pending again, with a full set of attempts."
    verb = "redrive"
    filters = ("job", "queue", "tenant", "fingerprint", "since", "until")

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument(
            "--status",
            choices=["dead", "cancelled"],
            action=Many,
            help="The status of the jobs that filters and --all select. Defaults to dead.",
        )
        parser.add_argument(
            "--fingerprint", action=Many, help="Only jobs with these error fingerprints."
        )
        add_period_options(parser, "finished")
        parser.add_argument("--rate", type=above_zero, help="Maximum number of jobs per second.")

    def report(self, results: list[Redrive], options: dict[str, Any]) -> None:
        done = Redrive.sum(results)
        lines = [f"redriven: {len(done.redriven)}"]
        for label, ids in (
            ("dependents (they wait for those again)", done.dependents),
            ("conflicting (another job holds the idempotency key)", done.conflicting),
            ("skipped (erased, dependency not met, or neither dead nor cancelled)", done.skipped),
        ):
            if ids:
                lines.append(f"{label}: {len(ids)}: {list_ids(ids)}")
        self.write(done, lines, options)
