"""Paired measurements: variants take short turns, so that drift affects them equally."""

from __future__ import annotations

import signal
import subprocess
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from math import sqrt
from statistics import median
from time import perf_counter, sleep
from typing import Any, Final, TypeVar

import psycopg

from .rows import analyze, clear

Figure = TypeVar("Figure")

#: Jobs of a worker's turn, and how many more are pending.
_TURN: Final = 3_000
_BACKLOG: Final = 6 * _TURN

_ADD: Final = """
INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name)
SELECT last_value, now(), now(), 'pending', 'benchmarks.jobs.nothing'
FROM jobs_epoch, generate_series(1, %s::integer)
"""


def take_turns(ways: Mapping[str, Callable[[], Figure]], turns: int) -> dict[str, list[Figure]]:
    """Return each variant's figures, turn by turn. The variants rotate in going first."""
    figures: dict[str, list[Figure]] = {name: [] for name in ways}
    order = deque(ways)
    for _ in range(turns + 1):
        order.rotate()
        for name in order:
            figures[name].append(ways[name]())
    # The first turn warms caches and plans.
    return {name: values[1:] for name, values in figures.items()}


def ratio_of(mine: Sequence[float], theirs: Sequence[float]) -> dict[str, str]:
    """Return the median ratio of pairs, and half of its 95 % confidence interval (sign test)."""
    ratios = sorted(one / other for one, other in zip(mine, theirs, strict=True))
    outside = max(0, int(len(ratios) / 2 - sqrt(len(ratios))))
    margin = (ratios[-1 - outside] - ratios[outside]) / 2
    return {"ratio": f"{median(ratios):.3f}", "margin": f"{margin:.3f}"}


def range_of(ratios: Sequence[float]) -> str:
    """Return the lowest and highest ratio: the spread of too few rounds for a margin."""
    return f"{min(ratios):.2f}–{max(ratios):.2f}"


@contextmanager
def time_sliced(worker: subprocess.Popen[str], url: str) -> Iterator[Callable[[], float]]:
    """Suspend a worker; yield a function that lets it run for a turn and returns its jobs/s.

    Args:
        worker: its process, which has just been started.
        url: the database URL.
    """
    with psycopg.connect(url, autocommit=True) as connection:
        clear(connection)
        # It would run in the turns of others.
        connection.execute("ALTER TABLE jobs_active SET (autovacuum_enabled = false)")
        connection.execute(_ADD, [_BACKLOG])
        analyze(connection)
        while not _last_finished(connection) and worker.poll() is None:
            sleep(0.01)
        worker.send_signal(signal.SIGSTOP)
        seconds = 0.1

        def turn() -> float:
            nonlocal seconds
            first, began = _last_finished(connection), perf_counter()
            worker.send_signal(signal.SIGCONT)
            sleep(seconds)
            worker.send_signal(signal.SIGSTOP)
            took, jobs = perf_counter() - began, _last_finished(connection) - first
            seconds = min(1.0, took * _TURN / max(1, jobs))
            connection.execute(_ADD, [jobs])
            connection.execute("VACUUM jobs_active")
            return max(1, jobs) / took

        yield turn


def _last_finished(connection: psycopg.Connection[Any]) -> int:
    """Return the highest id of the history: jobs of one tenant are claimed in that order."""
    ((last,),) = connection.execute("SELECT coalesce(max(id), 0) FROM jobs_completed")
    return int(last)
