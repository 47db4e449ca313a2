"""``sustained``: one worker under minutes of heavy load, with vacuum held back for a third."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import cycle, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Any, Final

from django.db import connection

from django_pgjobs import enqueue_many

from .claim_log import read_claims
from .context import Context
from .database import our_database
from .horizon import pin_horizon
from .report import percentile
from .usage import HAS_PROC, resident_megabytes
from .worker import worker

RATE: Final = 5_000
TENANTS: Final = 1_000

#: Jobs per transaction of the producer.
_BATCH: Final = 250

#: Whether vacuum is held back in each phase. All are equally long.
_PHASES: Final = {"before": False, "vacuum held back": True, "after": False}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Mark:
    """The state between two phases. ``enqueued`` counts from the start of the run."""

    at: float
    enqueued: int
    unfinished: int
    table_mb: int
    worker_mb: int | None


def run(context: Context) -> None:
    """Measure, print and record throughput, claim times and waits, by phase and overall."""
    seconds = context.seconds or context.pick(600, 60)
    with our_database(context.server_url, "sustained"), TemporaryDirectory() as directory:
        log = Path(directory) / "claims"
        with worker("--maintain", program=("-m", "benchmarks.claim_log", str(log))) as child:
            marks = list(_produce(child.pid, seconds))
        periods = [*zip(_PHASES, marks, marks[1:], strict=False), ("all", marks[0], marks[-1])]
        for name, start, end in periods:
            context.report.add("sustained", {"phase": name, **_row(log, start, end)})
    context.report.print_table(
        "sustained",
        f"sustained: {RATE:,} jobs/s for {TENANTS:,} tenants, for {seconds} s",
        list(context.report.results["sustained"][0]),
    )


def _produce(worker_pid: int, seconds: float) -> Iterator[_Mark]:
    """Enqueue at the rate, and yield a mark at the start and after each phase."""
    from .jobs import nothing  # noqa: PLC0415

    nothing.enqueue().wait(120)
    tenants = cycle(nothing.using(tenant=tenant) for tenant in range(1, TENANTS + 1))
    began, enqueued = monotonic(), 0
    yield _mark(worker_pid, enqueued)
    for name, is_pinned in _PHASES.items():
        print(f"  {name}", flush=True)
        with ExitStack() as stack:
            if is_pinned:
                pin_horizon(stack)
            until = monotonic() + seconds / len(_PHASES)
            while monotonic() < until:
                enqueued += len(enqueue_many(job.prepare() for job in islice(tenants, _BATCH)))
                sleep(max(0, began + enqueued / RATE - monotonic()))
            yield _mark(worker_pid, enqueued)


def _mark(worker_pid: int, enqueued: int) -> _Mark:
    at = monotonic()
    with connection.cursor() as cursor:
        cursor.execute("SELECT count(*), pg_total_relation_size('jobs_active') FROM jobs_active")
        unfinished, size = cursor.fetchone()
    return _Mark(
        at=at,
        enqueued=enqueued,
        unfinished=unfinished,
        table_mb=size // 2**20,
        worker_mb=resident_megabytes(worker_pid) if HAS_PROC else None,
    )


def _row(log: Path, start: _Mark, end: _Mark) -> dict[str, Any]:
    claims = read_claims(log, since=start.at, until=end.at)
    times = [claim.ms for claim in claims]
    waits = [wait for claim in claims for wait in claim.waits_ms]
    seconds, enqueued = end.at - start.at, end.enqueued - start.enqueued
    return {
        "enqueued/s": enqueued / seconds,
        "finished/s": (enqueued + start.unfinished - end.unfinished) / seconds,
        "unfinished": end.unfinished,
        "jobs/claim": len(waits) / len(claims) if claims else None,
        "claim p50 ms": percentile(times, 50),
        "claim p99 ms": percentile(times, 99),
        "wait p50 ms": percentile(waits, 50),
        "wait p99 ms": percentile(waits, 99),
        "table MB": end.table_mb,
        "worker MB": end.worker_mb,
    }
