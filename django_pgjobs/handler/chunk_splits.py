"""Split a chunk that has failed as a whole, so that only its bad job fails.

The chunk is divided into *parts*, which each get their own call of the handler. Halving finds one
bad job in a few calls, but in an outage it would end with a call for each job. So first a few
jobs, the *samples*, run alone. If one passes, the service works, and the rest is halved whenever
it fails. While all samples fail, the other jobs retry together and use their attempts. A permanent
error is no outage, and needs no samples.

The parts are requeued like other jobs, so limits, timeouts and breakers apply to each call.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass
from enum import StrEnum

from ..schema.job_meta import SPLIT, read_meta_entry
from ..store.execute import JobId


class Verdict(StrEnum):
    """The outcome of a sample. The statement ``check_samples`` has the same values."""

    PASSED = "passed"
    UNTRIED = "untried"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class Split:
    """A job's role in a split chunk. It is stored until a snooze or a redrive.

    Attributes:
        part: Only jobs of the same part share a call.
        samples: The ids of the samples. One must pass before this part is halved.
        verdict: This job's outcome, if it is a sample.
    """

    part: str
    samples: Sequence[JobId] = ()
    verdict: str | None = None

    def as_json(self) -> str:
        """Return the value for ``UnsuccessfulEnding.split``."""
        return json.dumps(asdict(self))


def read_split(meta: str | None) -> Split | None:
    """Return the split that a job's meta records, if any."""
    stored = read_meta_entry(meta, SPLIT)
    return Split(stored["part"], stored["samples"], stored.get("verdict")) if stored else None


def best_verdict(verdicts: Collection[str]) -> Verdict:
    """Return the verdict on a chunk: the best of the verdicts on its samples."""
    return next(verdict for verdict in Verdict if verdict in verdicts)


def take_samples(job_id: JobId, failed: Sequence[JobId]) -> Split:
    """Return a job's split after the first failure of its chunk. A sample gets its own part."""
    # Far apart, because bad jobs tend to be enqueued together.
    samples = sorted({failed[0], failed[len(failed) // 2], failed[-1]})
    if job_id in samples:
        return Split(_part_name([job_id]), verdict=Verdict.UNTRIED)
    return Split(_part_name(failed), samples)


def halve(job_id: JobId, failed: Sequence[JobId]) -> Split:
    """Return the split that puts a job in its half of the jobs that have failed together."""
    middle = len(failed) // 2
    first_half = failed[:middle]
    return Split(_part_name(first_half if job_id in first_half else failed[middle:]))


def _part_name(part: Sequence[JobId]) -> str:
    return f"{part[0]}-{part[-1]}"
