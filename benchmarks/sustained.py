"""``sustained``: the highest rates that one worker holds for 1,000 tenants, and their CPU cost."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Final

import psycopg

from .context import Context
from .database import our_database
from .paced_load import TENANTS, PacedLoad
from .rate_search import CLAIM_GOAL_MS, Run, Search, has_fast_claims, is_held
from .worker import worker

#: The jobs per second that the design aims at. The search starts here.
TARGET: Final = 5_000

#: The most long runs of both searches together, which bounds the benchmark's time.
_LONG_RUNS: Final = 5

_FAILED: Final = "SELECT FROM jobs_completed WHERE status <> 'completed' LIMIT 1"


def run(context: Context) -> None:
    """Search, and then print and record every run, the two rates and the CPU time per job."""
    with (
        our_database(context.server_url, "sustained") as url,
        psycopg.connect(url, autocommit=True) as connection,
        TemporaryDirectory() as directory,
        TemporaryFile("w") as output,
    ):
        log = Path(directory) / "claims"
        program = ("-m", "benchmarks.claim_log", str(log))
        with worker("--maintain", program=program, log_level="INFO", log=output) as child:
            held, fast = _search(context, PacedLoad(connection, child, log))
        assert not connection.execute(_FAILED).rowcount, "Jobs failed, so the results are invalid."
    _print(context, "sustained_runs", "every run, in order")
    _add_rate(context, "no growing backlog", held)
    _add_rate(context, f"claim p99 < {CLAIM_GOAL_MS} ms", fast)
    _print(context, "sustained", f"the highest confirmed rates, for {TENANTS:,} tenants")
    if held:
        _add_cpu(context, held)
        title = f"CPU at {held.rate:,} jobs/s, and the cores that {TARGET:,} jobs/s would need"
        _print(context, "sustained_cpu", title)


def _search(context: Context, load: PacedLoad) -> tuple[Run | None, Run | None]:
    """Return the fastest long run without a growing backlog, and the fastest with fast claims."""
    long = context.seconds or context.pick(60, 4)
    short = min(long, context.pick(6, 1.5))
    # Discarded: it opens connections, and teaches the worker that the jobs are short.
    load.run(TARGET // 5, short / 2)
    search = Search(partial(_measure, context, load), first_rate=TARGET, short=short, long=long)
    held = search.find(is_held, probes=6, confirmations=3, step=0.88)
    left = _LONG_RUNS - len(search.confirmations)
    fast = search.find(has_fast_claims, probes=4, confirmations=left, step=0.7)
    # Fast claims imply a held rate.
    held = max(filter(None, [held, fast]), key=lambda result: result.rate, default=None)
    if held:
        _measure(context, load, held.rate, long / 2, holds_back_vacuum=True)
    return held, fast


def _measure(
    context: Context,
    load: PacedLoad,
    rate: int,
    seconds: float,
    *,
    holds_back_vacuum: bool = False,
) -> Run:
    result = load.run(rate, seconds, holds_back_vacuum=holds_back_vacuum)
    vacuum = "held back" if holds_back_vacuum else "free"
    print(f"  {rate:,} jobs/s for {seconds:g} s, vacuum {vacuum}: {result.verdict}", flush=True)
    row = {"vacuum": vacuum, "jobs/s": rate, "seconds": f"{seconds:g}", "verdict": result.verdict}
    context.report.add("sustained_runs", row | result.figures)
    return result


def _add_rate(context: Context, goal: str, result: Run | None) -> None:
    row = {"goal": goal, "jobs/s": result.rate if result else "none confirmed"}
    context.report.add("sustained", row | (result.figures if result else {}))


def _add_cpu(context: Context, result: Run) -> None:
    costs = dict(result.cpu_us)
    if {"worker", "server"} <= costs.keys():
        costs["total"] = sum(costs.values())
    else:
        print("sustained: the CPU time is incomplete, it needs Linux and a server on this machine")
    for process, microseconds in costs.items():
        cores = microseconds * TARGET / 1e6
        row = {"process": process, "µs per job": microseconds, "cores (derived)": cores}
        context.report.add("sustained_cpu", row)


def _print(context: Context, table: str, title: str) -> None:
    columns = list(context.report.results[table][0])
    context.report.print_table(table, f"sustained: {title}", columns)
