"""One run of ``sustained``: this process enqueues at a fixed rate while a worker runs the jobs."""

from __future__ import annotations

import subprocess
from bisect import bisect
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import accumulate, cycle, islice
from pathlib import Path
from time import monotonic, sleep, thread_time
from typing import Any, Final

import psycopg

from django_pgjobs import enqueue_many

from .claim_log import Claim, read_claims
from .horizon import pin_horizon
from .processes import wait_until
from .rate_search import Run, Sample, judge
from .report import percentile
from .usage import HAS_PROC, is_postgres, parent_of, resident_megabytes, tree_seconds

TENANTS: Final = 1_000

#: Per second. With transactions of a fixed size, claims would be equally long at any low rate.
_TRANSACTIONS: Final = 20


class PacedLoad:
    """The producer of a worker that logs its claims to ``log``."""

    def __init__(
        self, connection: psycopg.Connection[Any], worker: subprocess.Popen[str], log: Path
    ) -> None:
        from .jobs import nothing  # noqa: PLC0415

        self._connection = connection
        self._worker = worker
        self._log = log
        self._tenants = cycle([nothing.using(tenant=n + 1) for n in range(TENANTS)])
        self._pids = {"worker": worker.pid} if HAS_PROC else {}
        if is_postgres(connection.info.backend_pid):
            # The postmaster, so that vacuum and the background writers count too.
            self._pids["server"] = parent_of(connection.info.backend_pid)
        nothing.enqueue().wait(120)

    def run(self, rate: int, seconds: float, *, holds_back_vacuum: bool = False) -> Run:
        """Enqueue at a rate, and leave the queue empty for the next run."""
        with ExitStack() as stack:
            if holds_back_vacuum:
                pin_horizon(stack)
            before = self._read_cpu()
            began = monotonic()
            enqueued = self._produce(rate, began, seconds)
            ended = monotonic()
            cpu = {name: used - before[name] for name, used in self._read_cpu().items()}
            sizes = self._read_sizes()
        self._drain(seconds)
        claims = read_claims(self._log, since=began, until=ended)
        samples = _add_claims(enqueued, claims, began)
        last = samples[-1]
        times = [claim.ms for claim in claims]
        waits = [wait for claim in claims for wait in claim.waits_ms]
        jobs = {"producer": last.enqueued, "worker": len(waits), "server": len(waits)}
        return Run(
            rate=rate,
            seconds=seconds,
            verdict=judge(rate, samples),
            claim_p99_ms=percentile(times, 99),
            figures={
                "enqueued/s": last.enqueued / last.seconds,
                "claimed/s": last.claimed / last.seconds,
                "backlog": last.enqueued - last.claimed,
                "claim p50 ms": percentile(times, 50),
                "claim p99 ms": percentile(times, 99),
                "wait p99 ms": percentile(waits, 99),
                **sizes,
            },
            cpu_us={name: used * 1e6 / jobs[name] for name, used in cpu.items() if jobs[name]},
        )

    def _produce(self, rate: int, began: float, seconds: float) -> list[tuple[float, int]]:
        """Return the seconds and the jobs so far, before each next transaction."""
        size = max(1, rate // _TRANSACTIONS)
        progress = []
        enqueued = 0
        while monotonic() < began + seconds:
            enqueued += len(enqueue_many(job.prepare() for job in islice(self._tenants, size)))
            # A producer that has fallen behind doesn't sleep until it has caught up.
            sleep(max(0, began + enqueued / rate - monotonic()))
            progress.append((monotonic() - began, enqueued))
        return progress

    def _read_cpu(self) -> dict[str, float]:
        others = {name: tree_seconds(pid) for name, pid in self._pids.items()}
        return {"producer": thread_time(), **others}

    def _read_sizes(self) -> dict[str, float | None]:
        ((size,),) = self._connection.execute("SELECT pg_total_relation_size('jobs_active')")
        return {
            "table MB": size // 2**20,
            "worker MB": resident_megabytes(self._worker.pid) if HAS_PROC else None,
        }

    def _drain(self, seconds: float) -> None:
        def is_empty() -> bool:
            assert self._worker.poll() is None, "The worker exited."
            return not self._connection.execute("SELECT FROM jobs_active LIMIT 1").rowcount

        wait_until(is_empty, seconds=120 + seconds, pause=0.2)
        # So that no run pays for the dead rows of the one before it.
        self._connection.execute("VACUUM jobs_active")


def _add_claims(
    enqueued: Sequence[tuple[float, int]], claims: Sequence[Claim], began: float
) -> list[Sample]:
    """Derive the backlog from the log, because counting rows would load the server."""
    times = [claim.at - began for claim in claims]
    claimed = [0, *accumulate(len(claim.waits_ms) for claim in claims)]
    return [Sample(seconds, jobs, claimed[bisect(times, seconds)]) for seconds, jobs in enqueued]
