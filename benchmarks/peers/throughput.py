"""A queue's turn at throughput: every worker runs for the same time, however fast it is."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from math import ceil
from time import monotonic, sleep
from typing import Final, NamedTuple

import psycopg

from .adapters.driving import BATCH
from .environments import Unavailable
from .program import Program

#: Seconds after a worker's first completion that don't count. No queue polls less often.
_WARM_UP: Final = 1.0

#: Seconds to wait for the first completion.
_STARTUP: Final = 60

#: Seconds between two counts of the unfinished jobs.
_SHORTEST_PAUSE: Final = 0.05
_LONGEST_PAUSE: Final = 1.0

#: A backlog holds this many times the jobs that the worker is expected to run.
_RESERVE: Final = 1.4


class Count(NamedTuple):
    """The number of unfinished jobs at a time on the monotonic clock."""

    at: float
    left: int


def measure(program: Program, server_url: str, seconds: float, rate: float) -> dict[str, float]:
    """Return the rates of the worker and of the bulk enqueue that made its backlog.

    The turn is repeated with a larger backlog if the worker runs out of jobs in its first half.

    Args:
        program: the queue, whose database is empty.
        server_url: the URL of any database on the server.
        seconds: how long to measure, after the warm-up.
        rate: the expected jobs per second.
    """
    while True:
        jobs = ceil(rate * (_WARM_UP + seconds) * _RESERVE / BATCH) * BATCH
        with program.copy(server_url) as copy:
            filled = float(copy.run("fill", str(jobs)))
            counts = _drain(copy, _WARM_UP + seconds)
        # A count of zero doesn't say when the worker finished.
        steady = [one for one in counts if one.left and one.at >= counts[0].at + _WARM_UP]
        if steady and steady[-1].at - steady[0].at >= seconds / 2:
            return {"jobs/s": _rate(steady[0], steady[-1]), "bulk enqueues/s": filled}
        rate = max(2 * rate, _rate(counts[0], counts[-1]))


def _drain(program: Program, seconds: float) -> list[Count]:
    """Run the worker, and count its backlog from the first completion until the time is up."""
    with psycopg.connect(program.url, autocommit=True) as connection:

        def count() -> Count:
            # The statement's snapshot is from its start.
            at = monotonic()
            ((left,),) = connection.execute(program.peer.left.encode())
            return Count(at, int(left))

        connection.execute("VACUUM ANALYZE")
        backlog = count()
        with program.worker() as child:
            counts = [first := _first_completion(count, backlog, child)]
            pause = _SHORTEST_PAUSE
            for until in (first.at + _WARM_UP, first.at + seconds):
                while counts[-1].left and counts[-1].at < until:
                    sleep(max(0, min(pause, until - monotonic())))
                    counts.append(count())
                    pause = _pause(first, counts[-1])
            _check(child)
    return counts


def _first_completion(
    count: Callable[[], Count], backlog: Count, child: subprocess.Popen[str]
) -> Count:
    while (now := count()).left == backlog.left:
        _check(child)
        if now.at > backlog.at + _STARTUP:
            raise Unavailable(f"its worker finished nothing in {_STARTUP} s")
        sleep(_SHORTEST_PAUSE)
    return now


def _pause(first: Count, last: Count) -> float:
    """Counting costs as much as hundreds of jobs, so count often only near the backlog's end."""
    remaining = last.left / max(1, _rate(first, last))
    return min(max(_SHORTEST_PAUSE, remaining / 2), _LONGEST_PAUSE)


def _rate(first: Count, last: Count) -> float:
    return (first.left - last.left) / (last.at - first.at) if last.at > first.at else 0.0


def _check(child: subprocess.Popen[str]) -> None:
    if child.poll() is not None:
        raise Unavailable(f"its worker exited with {child.returncode}")
