"""``steady``: what a job costs at everyday load, when the workers are mostly idle."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from random import Random
from statistics import median
from time import monotonic, sleep
from typing import Any, Final
from urllib.parse import urlsplit

import psycopg

from tools.pgbouncer import PgBouncer, PgBouncerError
from tools.postgres import PostgresServer

from .context import Context
from .database import SETTINGS
from .peers import comparing
from .peers.catalogue import STEADY_PEERS
from .peers.environments import Unavailable
from .peers.probe import read_waits
from .peers.program import Program
from .processes import wait_until
from .statement_stats import read_statements, reset_statements, track_statements
from .usage import HAS_PROC, count_connections, cpu_seconds, main_thread_seconds


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """A number of worker processes, and the jobs per second that they share."""

    workers: int
    rate: int
    has_peers: bool = False
    has_pooler: bool = False


CASES: Final = {
    "light": Load(workers=2, rate=5, has_peers=True),
    "pooler": Load(workers=2, rate=5, has_pooler=True),
    "fleet": Load(workers=20, rate=50, has_peers=True),
}

_SETTINGS: Final = SETTINGS | {
    "max_connections": "300",
    "shared_preload_libraries": "pg_stat_statements",
    "pg_stat_statements.track_planning": "on",
}

#: Seconds of load that don't count, in which sessions open and prepare their statements.
_WARM_UP: Final = 4

_BACKENDS: Final = """
SELECT pid FROM pg_stat_activity WHERE datname = current_database()
AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""

_SESSIONS: Final = "SELECT sessions FROM pg_stat_database WHERE datname = current_database()"

_COLUMNS: Final = (
    "queue", "case", "statements", "server ms", "ratio", "worker ms", "wait ms", "connections",
    "fewest", "new sessions",
)  # fmt: skip

Row = dict[str, Any]
Workers = Sequence[subprocess.Popen[str]]


def run(context: Context) -> None:
    """Measure, print and record each case, on a server of its own with ``pg_stat_statements``."""
    if not HAS_PROC:
        print("steady: left out, there is no /proc")
        return
    cases = context.cases_of(CASES)
    wanted = context.peers if any(CASES[case].has_peers for case in cases) else ()
    peers = [peer for peer in STEADY_PEERS if peer.is_ours or peer.name in wanted]
    with PostgresServer.ephemeral(settings=_SETTINGS) as server, ExitStack() as stack:
        context = replace(context, server_url=server.url())
        entries = comparing.set_up(stack, context, peers)
        for case in cases:
            for entry in entries if CASES[case].has_peers else entries[:1]:
                try:
                    _run_case(context, case, entry)
                except (Unavailable, PgBouncerError) as error:
                    print(f"steady: {case}, {entry.peer.name} is left out: {error}")
    if rows := context.report.results.get("steady"):
        _add_ratios(rows)
        title = "steady: per job; the ratio is of server CPU, to the better peer or to no pooler"
        context.report.print_table("steady", title, _COLUMNS)


def _run_case(context: Context, case: str, entry: comparing.Entry) -> None:
    if entry.problem:
        raise Unavailable(entry.problem)
    load, label = CASES[case], f"{case}, {entry.peer.name}"
    print(f"  {label}", flush=True)
    with ExitStack() as stack:
        program = stack.enter_context(entry.program.copy(context.server_url))
        observer = stack.enter_context(psycopg.connect(program.url, autocommit=True))
        track_statements(observer)
        if load.has_pooler:
            pooler = stack.enter_context(PgBouncer(program.url).running())
            program = replace(program, url=pooler.url(observer.info.dbname))
        row, statements = _measure(program, observer, load, context.seconds or context.pick(20, 3))
    context.report.add("steady", {"queue": entry.peer.name, "case": case, **row})
    if context.top:
        table = f"steady: {label}"
        context.report.results[table] = statements[: context.top]
        context.report.print_table(table, f"{table}, per job", list(statements[0]))


def _measure(
    program: Program, observer: psycopg.Connection[Any], load: Load, seconds: int
) -> tuple[Row, list[Row]]:
    """Return the costs of a job, and its statements with the most expensive first."""
    jobs = load.rate * seconds
    with program.producer() as request, _workers(program, load.workers) as workers:
        # The first job waits for startup, which would otherwise use up the warm-up.
        _send(program, request, jobs=1, seconds=0)
        _send(program, request, jobs=load.rate * _WARM_UP, seconds=_WARM_UP)
        reset_statements(observer)
        before = _read_usage(observer, workers)
        _send(program, request, jobs=jobs, seconds=seconds)
        after = _read_usage(observer, workers)
        statements = read_statements(observer, jobs)
        connections = _count_connections(program, workers)
    server = sum(used - before.backends.get(pid, 0) for pid, used in after.backends.items())
    return {
        "statements": sum(statement["calls"] for statement in statements),
        "server ms": server * 1000 / jobs,
        "worker ms": (after.workers - before.workers) * 1000 / jobs,
        "wait ms": median(read_waits(program.waits)) * 1000,
        "connections": sum(connections),
        "fewest": min(connections),
        "new sessions": after.sessions - before.sessions,
    }, statements


@contextmanager
def _workers(program: Program, count: int) -> Iterator[Workers]:
    with ExitStack() as stack:
        workers = [stack.enter_context(program.worker()) for _ in range(count)]
        wait_until(lambda: all(_count_connections(program, workers)))
        yield workers
        # All at once, because each takes a while to exit.
        for worker in workers:
            worker.terminate()
        with suppress(TimeoutError):
            wait_until(lambda: all(worker.poll() is not None for worker in workers), seconds=5)


def _count_connections(program: Program, workers: Workers) -> list[int]:
    if any(worker.poll() is not None for worker in workers):
        raise Unavailable("its worker exited")
    port = urlsplit(program.url).port
    assert port is not None
    return [count_connections(worker.pid, port) for worker in workers]


def _send(program: Program, request: Callable[[str], float], *, jobs: int, seconds: int) -> None:
    """Enqueue at random times, the same for every queue, and wait until all jobs have started."""
    program.waits.unlink(missing_ok=True)
    random, began = Random(1), monotonic()
    for offset in sorted(random.uniform(0, seconds) for _ in range(jobs)):
        sleep(max(0, began + offset - monotonic()))
        request("stamp")
    try:
        wait_until(lambda: len(read_waits(program.waits)) >= jobs)
    except TimeoutError:
        raise Unavailable("its workers did not start every job") from None
    # Let the last job finish.
    sleep(max(0.2, began + seconds - monotonic()))


@dataclass(frozen=True, slots=True)
class _Usage:
    """The CPU seconds of each backend and of all workers, and the sessions opened so far."""

    backends: dict[int, float]
    workers: float
    sessions: int


def _read_usage(observer: psycopg.Connection[Any], workers: Workers) -> _Usage:
    backends = {}
    for (pid,) in observer.execute(_BACKENDS):
        with suppress(FileNotFoundError, ProcessLookupError):
            backends[pid] = main_thread_seconds(pid)
    ((sessions,),) = observer.execute(_SESSIONS).fetchall()
    return _Usage(backends, sum(cpu_seconds(worker.pid) for worker in workers), sessions)


def _add_ratios(rows: Sequence[Row]) -> None:
    ours = [row for row in rows if row["queue"] == STEADY_PEERS[0].name]
    for row in ours:
        if CASES[row["case"]].has_pooler:
            baselines = [one for one in ours if one["case"] == "light"]
        else:
            baselines = [one for one in rows if one["case"] == row["case"] and one is not row]
        if baselines:
            row["ratio"] = row["server ms"] / min(one["server ms"] for one in baselines)
