"""A worker that logs its claims: ``python -m benchmarks.claim_log FILE pgjobs_worker``.

The buckets of the worker's own histograms are too wide for a percentile.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from django.core.management import execute_from_command_line

from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.worker.finish.measurements import Measurements


class Claim(NamedTuple):
    """A claim that found jobs.

    Attributes:
        at: when it ended, on the monotonic clock.
        ms: how long it took.
        waits_ms: of the jobs that were claimed for the first time, so that each job counts once.
    """

    at: float
    ms: float
    waits_ms: list[int]


def read_claims(path: Path, *, since: float, until: float) -> list[Claim]:
    """Return the claims of a period."""
    # The worker may be writing the last line.
    lines = path.read_text().split("\n")[:-1]
    claims = (Claim(*json.loads(line)) for line in lines)
    return [claim for claim in claims if since <= claim.at < until]


def main() -> None:
    """Run a management command."""
    original = Measurements.note_claim
    with Path(sys.argv.pop(1)).open("w", buffering=1) as log:

        def note(
            self: Measurements, queue: str, jobs: Sequence[ClaimedJob], seconds: float
        ) -> None:
            original(self, queue, jobs, seconds)
            waits = [job.waited_ms for job in jobs if job.claims == 1]
            claim = Claim(monotonic(), seconds * 1000, waits)
            log.write(json.dumps(claim) + "\n")

        Measurements.note_claim = note
        execute_from_command_line(sys.argv)


if __name__ == "__main__":
    main()
