"""``rivals``: one ORM job on the queues that a Django site would pick. Linux only."""

from __future__ import annotations

import os
import shutil
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import product
from statistics import median
from typing import Any, Final, NamedTuple

import psycopg

from ..celery_tasks import redis
from ..context import Context
from ..distance.proxy import Distance
from ..handlers import RATE
from ..processes import kill_tree, wait_until
from ..turns import range_of
from ..usage import HAS_PROC, tree_megabytes
from .catalogue import TASKS_DB, Peer
from .comparing import Entry, set_up, working
from .environments import Unavailable
from .program import Program

CASES: Final = ("quickstart", "tuned")

_COLUMNS: Final = ("queue", "version", "case", "jobs/s", "ratio", "range", "enqueue ms", "MB")

_CORES: Final = os.cpu_count() or 1

#: A turn ends when its backlog is done, or this many seconds after the first job.
_SECONDS: Final = 3
_BACKLOG: Final = 1000 * _CORES
_FAR_BACKLOG: Final = 300 * _CORES

#: The threads per process that each queue is tuned with, if it has threads. The fastest counts.
_THREAD_COUNTS: Final = (1, 2, 8)


class _Workers(NamedTuple):
    """One way to run a queue: the options of its command, and how often that is started."""

    options: str = ""
    copies: int = 1

    def __str__(self) -> str:
        return self.options if self.copies == 1 else f"{self.copies} times {self.options}".strip()


class _Rival(NamedTuple):
    """A queue. Each of its ``tunings`` runs a process per core."""

    requirements: tuple[str, ...]
    command: str
    tunings: Sequence[_Workers]

    def choices(self, case: str) -> Sequence[_Workers]:
        """Return the ways to run the queue in one of ``CASES``."""
        return self.tunings if case == "tuned" else [_Workers()]


class _Turn(NamedTuple):
    rate: float
    enqueue_ms: float
    megabytes: float


def _with_threads(option: str, *, copies: int = 1) -> list[_Workers]:
    return [_Workers(f"{option} {count}", copies) for count in _THREAD_COUNTS]


_DRIVER: Final = "psycopg[binary]"

#: Ours comes first. A pool of Celery or huey has either processes or threads, so they get both.
RIVALS: Final = {
    "django-pgjobs": _Rival(
        (), "django pgjobs_worker", _with_threads(f"--processes {_CORES} --concurrency")
    ),
    "celery": _Rival(
        ("celery[redis]", _DRIVER),
        f"celery -A {__package__}.adapters.shop.tasks worker -l INFO",
        [
            _Workers(f"--concurrency {_CORES}"),
            *_with_threads("--pool threads --concurrency", copies=_CORES),
        ],
    ),
    "dramatiq": _Rival(
        ("dramatiq[redis]", "django-dramatiq", _DRIVER),
        "django rundramatiq",
        _with_threads(f"--processes {_CORES} --threads"),
    ),
    "huey": _Rival(
        ("huey", "redis", _DRIVER),
        "django run_huey",
        [
            _Workers(f"--worker-type process --workers {_CORES}"),
            *_with_threads("--workers", copies=_CORES),
        ],
    ),
    # Its default worker forks for each job, and so can't keep a connection.
    "rq": _Rival(
        ("django-rq", _DRIVER),
        "django rqworker",
        [_Workers("--worker-class rq.SimpleWorker", _CORES)],
    ),
    "procrastinate": _Rival(
        ("procrastinate", _DRIVER),
        "django procrastinate worker",
        _with_threads("--concurrency", copies=_CORES),
    ),
    "django-tasks-db": _Rival(
        TASKS_DB.requirements, "django db_worker", [_Workers(copies=_CORES)]
    ),
    "django-ox": _Rival(
        ("django-ox", "django>=6", _DRIVER),
        "django ox_worker",
        _with_threads(f"--processes {_CORES} --concurrency"),
    ),
}


def run(context: Context, *, table: str = "rivals", round_trip: float = 0.0) -> None:
    """Measure, print and record each queue's rate, enqueue time and memory.

    ``round_trip`` is the seconds by which a proxy delays the workers' requests.
    """
    if not HAS_PROC or shutil.which("redis-server") is None:
        print("rivals: left out, it needs Linux and redis-server")
        return
    turns = defaultdict[tuple[str, Entry], dict[_Workers, list[_Turn]]](lambda: defaultdict(list))
    with ExitStack() as stack:
        with redis() as broker:
            peers = [shop_peer(name, CASES[0], broker) for name in RIVALS]
            chosen = [peer for peer in peers if peer.is_ours or peer.name in context.peers]
            entries = set_up(stack, context, chosen)
        for number, case in product(range(context.pick(3, 1)), context.cases_of(CASES)):
            print(f"  {case}, round {number + 1}", flush=True)
            # Reversed in every other round, so that a steady drift favors no queue.
            for entry in working(entries[::-1] if number % 2 else entries):
                with entry.guarded():
                    for workers in RIVALS[entry.peer.name].choices(case):
                        with entry.program.copy(context.server_url) as program:
                            turns[case, entry][workers].append(
                                _take_turn(program, case, workers, round_trip)
                            )
    for case, entry in product(context.cases_of(CASES), entries):
        row = {"queue": entry.peer.name, "case": case, "problem": entry.problem, **entry.versions}
        if not entry.problem and not entries[0].problem:
            workers, fastest = _find_fastest(turns[case, entry])
            _, ours = _find_fastest(turns[case, entries[0]])
            row |= _summarize(fastest, ours=ours) | {"options": str(workers)}
        context.report.add(table, row)
    context.report.print_table(
        table,
        f"{table}: a job that reads and saves a row",
        [*_COLUMNS, "options", "problem"],
    )


def shop_peer(name: str, case: str, broker: str) -> Peer:
    """Return one of ``RIVALS`` in the site of adapters/shop."""
    return Peer(
        name=name,
        adapter="shop",
        requirements=RIVALS[name].requirements,
        left="",
        settings=case,
        variables={"BENCHMARK_BROKER": broker, "BENCHMARK_CASE": case, "C_FORCE_ROOT": "1"},
        extras=("django",),
    )


def _take_turn(program: Program, case: str, workers: _Workers, round_trip: float) -> _Turn:
    command = f"{RIVALS[program.peer.name].command} {workers.options}".split()
    with ExitStack() as stack:
        broker = stack.enter_context(redis())
        program = replace(program, peer=shop_peer(program.peer.name, case, broker))
        # Far away, the workers get through fewer jobs, and each enqueue may wait for a commit.
        backlog = _FAR_BACKLOG if round_trip else _BACKLOG
        enqueue_ms = float(program.run("load", str(backlog)))
        connection = stack.enter_context(psycopg.connect(program.url, autocommit=True))
        connection.execute("ANALYZE")
        if round_trip:
            far_broker = stack.enter_context(Distance(broker, round_trip)).url_for(broker)
            far_url = stack.enter_context(Distance(program.url, round_trip)).url_for(program.url)
            peer = shop_peer(program.peer.name, case, far_broker)
            program = replace(program, peer=peer, url=far_url)
        processes = [stack.enter_context(program.worker(*command)) for _ in range(workers.copies)]
        rate = _wait_for_rate(connection, backlog)
        if any(process.poll() is not None for process in processes):
            raise Unavailable("its worker exited")
        megabytes = sum(tree_megabytes(process.pid) for process in processes)
        # A graceful shutdown can take much longer than the turn.
        for process in processes:
            kill_tree(process.pid)
    print(f"    {program.peer.name} {workers}: {rate:.0f} jobs/s", flush=True)
    return _Turn(rate, enqueue_ms, megabytes)


def _wait_for_rate(connection: psycopg.Connection[Any], backlog: int) -> float:
    def count_saved() -> int:
        ((saved,),) = connection.execute("SELECT count(saved_at) FROM benchmarks_order")
        return int(saved)

    try:
        wait_until(lambda: count_saved() > 1, seconds=30)
    except TimeoutError:
        raise Unavailable("its worker ran no jobs") from None
    with suppress(TimeoutError):
        wait_until(lambda: count_saved() == backlog, seconds=_SECONDS, pause=0.2)
    ((rate,),) = connection.execute(RATE)
    return float(rate)


def _find_fastest(turns: Mapping[_Workers, list[_Turn]]) -> tuple[_Workers, list[_Turn]]:
    """Return the workers with the highest median rate, and their turns."""
    fastest = max(turns, key=lambda workers: median(turn.rate for turn in turns[workers]))
    return fastest, turns[fastest]


def _summarize(turns: Sequence[_Turn], *, ours: Sequence[_Turn]) -> dict[str, Any]:
    ratios = [turn.rate / our.rate for turn, our in zip(turns, ours, strict=True)]
    return {
        "jobs/s": round(median(turn.rate for turn in turns)),
        "ratio": median(ratios),
        "range": range_of(ratios),
        "enqueue ms": median(turn.enqueue_ms for turn in turns),
        "MB": round(median(turn.megabytes for turn in turns)),
    }
