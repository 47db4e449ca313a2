"""``manage.py pgjobs_redrive``: manually retry dead or cancelled jobs, by id or by filter."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from ...administration.filters import UnsuccessfulFilter
from ...administration.operations import Redrive, iter_redrives, redrive
from ..arguments import above_zero, add_period_options
from ..job_selection import MatchingCommand
from ..names import list_ids
from ..options import Many


class Command(MatchingCommand[UnsuccessfulFilter, Redrive]):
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

    def make_filter(self, filters: dict[str, Any], options: dict[str, Any]) -> UnsuccessfulFilter:
        return UnsuccessfulFilter(**filters)

    def apply(self, ids: list[int], options: dict[str, Any]) -> Redrive:
        return redrive(self.actor, ids, reason=options["reason"])

    def apply_in_batches(
        self, wanted: UnsuccessfulFilter, options: dict[str, Any]
    ) -> Iterator[Redrive]:
        # One second's worth per batch. The caller waits between them, where Ctrl-C can stop it.
        size = options["rate"] and max(1, round(options["rate"]))
        return iter_redrives(self.actor, wanted, reason=options["reason"], batch_size=size)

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
