"""Worker metrics: histograms of wait and run times, and per-minute counts for each queue.

They are aggregated in memory, one batch of jobs at a time, and written with each heartbeat, so
they add no statement per job. A worker that dies loses what it has not written yet.
"""

from __future__ import annotations

import threading
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import psycopg

from ...conf.releases import release_or_checksum
from ...states import JobStatus, Outcome
from ...store.claim.claiming import ClaimedJob
from ...store.monitoring.statistics import (
    BOUNDS,
    CLAIM,
    DEAD,
    LOST,
    WAIT,
    MinuteCount,
    Statistic,
    add_statistics,
    count_minute,
)
from ..attempts import Attempt

#: The chart column for each status that an attempt can leave its job in. Others are not counted.
_CHART_COLUMNS: Final[Mapping[str, str]] = {
    JobStatus.COMPLETED: "completed",
    JobStatus.FAILED: "failed",
    JobStatus.DEAD: "dead",
}

#: The kind of a statistic, the queue and the job name.
_Key = tuple[str, str, str]


class _Histogram:
    """A histogram: the number of durations in each bucket, and their sum in seconds."""

    __slots__ = ("counts", "seconds")

    def __init__(self) -> None:
        self.counts = [0] * len(BOUNDS)
        self.seconds = [0.0] * len(BOUNDS)

    def add(self, times: Iterable[float]) -> None:
        # Sorted, so that a batch costs one search per bucket instead of one per duration.
        ordered = sorted(times)
        start = 0
        while start < len(ordered):
            bucket = bisect_left(BOUNDS, ordered[start])
            end = bisect_right(ordered, BOUNDS[bucket], start)
            self.counts[bucket] += end - start
            self.seconds[bucket] += sum(ordered[start:end])
            start = end


class Measurements:
    """Measurements of a worker since its last heartbeat. Thread-safe."""

    def __init__(self) -> None:
        self._release = release_or_checksum()
        self._lock = threading.Lock()
        self._minutes: Counter[tuple[str, str]] = Counter()
        self._times: defaultdict[_Key, _Histogram] = defaultdict(_Histogram)
        self._counts: Counter[_Key] = Counter()
        self._unwritten: list[Statistic] = []

    def note_claim(self, queue: str, jobs: Sequence[ClaimedJob], seconds: float) -> None:
        """Note how long a claim's statement took, and how long its admitted jobs had been due."""
        waits: defaultdict[str, list[float]] = defaultdict(list)
        started = 0
        for job in jobs:
            waits[job.job_name].append(job.waited_ms / 1000)
            if job.claims == 1:
                started += 1
        with self._lock:
            self._times[CLAIM, queue, ""].add([seconds])
            for job_name, times in waits.items():
                self._times[WAIT, queue, job_name].add(times)
            self._minutes[queue, "started"] += started

    def note_endings(self, ended: Iterable[tuple[Attempt, str, str]]) -> None:
        """Note recorded attempts, each with its outcome and its job's new status."""
        groups: defaultdict[tuple[str, str, str, str], list[float | None]] = defaultdict(list)
        for attempt, outcome, status in ended:
            job = attempt.job
            groups[job.queue_name, job.job_name, outcome, status].append(attempt.seconds)
        with self._lock:
            for (queue, job_name, outcome, status), seconds in groups.items():
                if outcome == Outcome.LOST:
                    self._counts[LOST, queue, job_name] += len(seconds)
                elif times := [run_time for run_time in seconds if run_time is not None]:
                    self._times[outcome, queue, job_name].add(times)
                if status == JobStatus.DEAD:
                    self._counts[DEAD, queue, job_name] += len(seconds)
                if (column := _CHART_COLUMNS.get(status)) is not None:
                    self._minutes[queue, column] += len(seconds)

    def write(self, connection: psycopg.Connection[Any]) -> None:
        """Write the measurements. After a database error they are kept for the next call."""
        self._write_minutes(connection)
        with self._lock:
            times = self._times
            self._times = defaultdict(_Histogram)
            counts = self._counts
            self._counts = Counter()
        self._unwritten += _build_statistics(times, counts)
        if self._unwritten:
            add_statistics(connection, self._unwritten, release=self._release)
            self._unwritten = []

    def _write_minutes(self, connection: psycopg.Connection[Any]) -> None:
        with self._lock:
            counts = self._minutes
            self._minutes = Counter()
        rows = [
            MinuteCount(
                queue,
                completed=counts[queue, "completed"],
                failed=counts[queue, "failed"],
                dead=counts[queue, "dead"],
                started=counts[queue, "started"],
            )
            for queue in sorted({queue for queue, _ in counts})
        ]
        try:
            if rows:
                count_minute(connection, rows)
        except psycopg.Error:
            with self._lock:
                self._minutes.update(counts)
            raise


def _build_statistics(
    times: Mapping[_Key, _Histogram], counts: Mapping[_Key, int]
) -> Iterable[Statistic]:
    for key, histogram in times.items():
        for bound, count, seconds in zip(BOUNDS, histogram.counts, histogram.seconds, strict=True):
            if count:
                yield Statistic(*key, bound, count, round(seconds * 1_000_000))
    for key, count in counts.items():
        yield Statistic(*key, 0.0, count, 0)
