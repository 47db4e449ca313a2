"""``mixed``: how long a short job waits while other jobs keep the worker busy."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from math import inf
from random import uniform
from statistics import median
from time import sleep
from typing import Final, NamedTuple

import psycopg

from .celery_tasks import redis
from .context import Context
from .peers.catalogue import OURS, PEERS, Peer
from .peers.comparing import set_up, working
from .peers.load import start_marker, stop_marker
from .peers.probe import read_waits
from .peers.program import Program
from .processes import wait_until
from .report import Cell
from .shares import measure_shares


class Load(NamedTuple):
    """The jobs that keep a worker busy. See peers/load.py."""

    jobs: int
    seconds: float
    processes: int = 0
    tenant: int = 0


CASES: Final = ("waits", "shares")

_PROCESSES: Final = 2

_LOADS: Final = {
    "none": Load(1, 0),
    "full process pool": Load(30, 20, _PROCESSES),
    "backfill of 4,000": Load(4_000, 0.05),
    "backfill of 100,000": Load(100_000, 0.05),
    "long jobs": Load(30, 20),
    "another tenant's long jobs": Load(30, 20, tenant=1),
}

#: Seconds between two short jobs. Random, so that they don't align with polling.
_PAUSE: Final = (0.1, 0.3)


def run(context: Context) -> None:
    """Measure, print and record the waits and the shares."""
    cases = dict(zip(CASES, (_measure_waits, measure_shares), strict=True))
    for case in context.cases_of(CASES):
        cases[case](context)


def _measure_waits(context: Context) -> None:
    with ExitStack() as stack:
        entries = set_up(stack, context, list(_peers(stack, context)))
        for name, load in _LOADS.items():
            for entry in working(entries):
                # It has no process pool.
                if load.processes and entry.peer.name == "procrastinate":
                    continue
                # The others have no tenants.
                if load.tenant and entry.peer.name != OURS[0].name:
                    continue
                with entry.guarded(), entry.program.copy(context.server_url) as program:
                    row = {"load": name, "queue": entry.peer.name, **entry.versions}
                    context.report.add("mixed", row | _measure(context, _with_load(program, load)))
    for entry in entries:
        if entry.problem:
            context.report.add("mixed", {"load": entry.problem, "queue": entry.peer.name})
    context.report.print_table(
        "mixed",
        "mixed: the wait of a short job, one worker",
        ["load", "queue", "version", "started", "median ms", "max ms"],
    )


def _peers(stack: ExitStack, context: Context) -> Iterator[Peer]:
    steady = {"BENCHMARK_STEADY": "1"}
    settings = {
        "PROCESS_CONCURRENCY": _PROCESSES,
        "JOB_MODULES": ["benchmarks.peers.adapters.mixed_jobs"],
    }
    variables = steady | {"BENCHMARK_PGJOBS": json.dumps(settings)}
    yield replace(OURS[0], adapter="pgjobs_mixed", variables=variables)
    for peer in PEERS:
        if peer.name == "procrastinate" and peer.name in context.peers:
            yield replace(peer, adapter="procrastinate_mixed", variables=steady)
    if shutil.which("redis-server") is None:
        print("mixed: Celery is left out, there is no redis-server")
        return
    yield Peer(
        name="celery",
        adapter="celery_mixed",
        requirements=("celery[redis]",),
        left="",
        settings="prefork, Redis",
        variables={"BENCHMARK_BROKER": stack.enter_context(redis()), "C_FORCE_ROOT": "1"},
    )


def _with_load(program: Program, load: Load) -> Program:
    added = {f"BENCHMARK_LOAD_{key.upper()}": str(value) for key, value in load._asdict().items()}
    peer = replace(program.peer, variables={**program.peer.variables, **added})
    return replace(program, peer=peer)


def _measure(context: Context, program: Program) -> dict[str, Cell]:
    count, patience = context.pick((20, 2.0), (3, 0.5))
    program.waits.write_text("")
    start_marker(program.waits).unlink(missing_ok=True)
    stop_marker(program.waits).unlink(missing_ok=True)
    program.run("load")
    with psycopg.connect(program.url, autocommit=True) as connection:
        connection.execute("VACUUM ANALYZE")
    with program.producer() as request, program.worker():
        wait_until(start_marker(program.waits).exists, seconds=60)
        sleep(context.pick(1.5, 0.5))
        for _ in range(count):
            sleep(uniform(*_PAUSE))
            request("stamp")
        with suppress(TimeoutError):
            wait_until(lambda: len(read_waits(program.waits)) == count, seconds=patience)
        waits = read_waits(program.waits)
        stop_marker(program.waits).touch()
    row: dict[str, Cell] = {"started": f"{len(waits)} of {count}"}
    waits += [inf] * (count - len(waits))
    for name, wait in (("median ms", median(waits)), ("max ms", max(waits))):
        row[name] = wait * 1000 if wait <= patience else f"> {patience * 1000:,.0f}"
    return row
