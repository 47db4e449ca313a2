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

from django_pgjobs.store.claim import ClaimedJob
from django_pgjobs.worker.finish.measurements import Measurements


class Claim(NamedTuple):
    """A claim that found jobs. ``at`` is on the monotonic clock."""

    at: float
    ms: float
    waits_ms: list[int]


def read_claims(path: Path, *, since: float, until: float) -> list[Claim]:
    """Return the claims of a period. The worker must have exited."""
    with path.open() as lines:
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
            claim = Claim(monotonic(), seconds * 1000, [job.waited_ms for job in jobs])
            log.write(json.dumps(claim) + "\n")

        Measurements.note_claim = note
        execute_from_command_line(sys.argv)


if __name__ == "__main__":
    main()
