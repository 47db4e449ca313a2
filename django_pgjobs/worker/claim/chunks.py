"""Chunking: claim more jobs of the same kind, and group their attempts into handler calls.

After a chunk has failed, it is *split* into *parts* that run separately, to find the job at fault.
A few of its jobs, the *samples*, run alone first. Their best result is the *verdict*, which tells
a bad job from a failure that affects all of them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final, NamedTuple

from ...arguments.payloads import encode
from ...definitions.registry import Registry
from ...handler.chunk_splits import best_verdict, read_split
from ...schema.job_meta import ACTIVE_ZONE, DATA, LANGUAGE, read_meta_entry
from ...states import SUSPECT_AFTER
from ...store.claim.claiming import ClaimedJob, check_samples, claim_chunk, mark_capped_jobs
from ...store.execute import Executor, JobId, WorkerId
from ..attempts import Attempt

#: How many pending jobs are scanned for each job that a chunk is missing.
_SCANNED_PER_MISSING_JOB: Final = 10


class ChunkKey(NamedTuple):
    """The grouping key: only jobs of the same kind share a handler call.

    Middleware sets up a call from its job's tenant and meta, for example by selecting the tenant's
    schema. A job must never run under another job's setup. The parts of a split chunk stay apart.
    """

    queue: str
    job_name: str
    tenant_id: int
    meta: str
    part: str | None


@dataclass(frozen=True, slots=True)
class Chunks:
    """Decides which jobs share a call, for handlers that take several jobs at once."""

    registry: Registry
    worker_id: WorkerId
    lease: timedelta

    def size_of(self, job_name: str) -> int | None:
        """Return the job's chunk size, or None if it runs alone."""
        definition = self.registry.find(job_name)
        return None if definition is None else definition.chunk

    def fill(self, connection: Executor, jobs: Sequence[ClaimedJob]) -> list[ClaimedJob]:
        """Claim and return the jobs needed to fill the chunks of the newly claimed ``jobs``.

        They need no extra slots, because a whole chunk takes only one. Jobs from a split chunk
        also get their ``verdict``.
        """
        sizes = {name: self.size_of(name) for name in {job.job_name for job in jobs}}
        if not any(sizes.values()):
            return []
        # Count the jobs of each kind, except those that are blocked or are suspected poison pills.
        counts = Counter(
            _build_chunk_key(job)
            for job in jobs
            if sizes[job.job_name] and job.losses < SUSPECT_AFTER and job.refused_by is None
        )
        extra_jobs: list[ClaimedJob] = []
        for chunk_key, count in counts.items():
            size = sizes[chunk_key.job_name] or 1
            if jobs_in_last_chunk := count % size:
                missing = size - jobs_in_last_chunk
                extra_jobs += claim_chunk(
                    connection,
                    **chunk_key._asdict(),
                    worker_id=self.worker_id,
                    limit=missing,
                    reach=missing * _SCANNED_PER_MISSING_JOB,
                    lease=self.lease,
                )
        _note_verdicts(connection, [*jobs, *extra_jobs])
        return mark_capped_jobs(extra_jobs, {job.tenant_id for job in jobs if job.is_capped})

    def form(self, attempts: Sequence[Attempt]) -> None:
        """Group attempts that are about to start into chunks."""
        if not any(map(self.size_of, {attempt.job.job_name for attempt in attempts})):
            return
        groups: defaultdict[ChunkKey, list[Attempt]] = defaultdict(list)
        for attempt in attempts:
            if self.size_of(attempt.job.job_name) and not attempt.is_suspect:
                groups[_build_chunk_key(attempt.job)].append(attempt)
        for chunk_key, group in groups.items():
            size = self.size_of(chunk_key.job_name) or 1
            for start in range(0, len(group), size):
                chunk = group[start : start + size]
                for attempt in chunk:
                    attempt.chunk = chunk


def _note_verdicts(connection: Executor, jobs: Sequence[ClaimedJob]) -> None:
    """Give each job from a split chunk the verdict on that chunk's samples."""
    by_samples: defaultdict[tuple[JobId, ...], list[ClaimedJob]] = defaultdict(list)
    for job in jobs:
        if (split := read_split(job.meta)) and split.samples:
            by_samples[tuple(split.samples)].append(job)
    for samples, split_jobs in by_samples.items():
        verdict = best_verdict(check_samples(connection, samples))
        for job in split_jobs:
            job.verdict = verdict


def _build_chunk_key(job: ClaimedJob) -> ChunkKey:
    shared = encode({key: read_meta_entry(job.meta, key) for key in (DATA, LANGUAGE, ACTIVE_ZONE)})
    split = read_split(job.meta)
    return ChunkKey(
        job.queue_name, job.job_name, job.tenant_id, shared, split.part if split else None
    )
