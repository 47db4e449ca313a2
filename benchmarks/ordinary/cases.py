"""``ordinary``: costs on a site with a history, every pool, and a connection for each request."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from statistics import median
from time import monotonic
from typing import Final

from ..context import Context
from ..turns import ratio_of, take_turns
from ..usage import HAS_PROC, resident_megabytes
from .loads import Bursts, Cost, print_statements, run_request
from .sites import Site, Template, build_template, tracking_server, with_history

Templates = Mapping[str, Template]


def run(context: Context) -> None:
    """Measure, print and record each case, on a server of its own with ``pg_stat_statements``."""
    if not HAS_PROC:
        print("ordinary: left out, there is no /proc")
        return
    with tracking_server(times_planning=bool(context.top)) as server:
        day_one = build_template(server, "benchmarks.ordinary.settings")
        templates = {"90 days": with_history(day_one), "day one": day_one}
        for case in context.cases_of(CASES):
            began = monotonic()
            with ExitStack() as sites:
                CASES[case](context, sites, templates)
            print(f"  {case} took {monotonic() - began:.0f} s", flush=True)
    for table, title in (
        ("ordinary", "ordinary: medians of interleaved turns"),
        ("ordinary_query", "ordinary: a job with one query, with the default log in a file"),
        ("ordinary_memory", "ordinary: resident memory of the worker, without its children"),
    ):
        if rows := context.report.results.get(table):
            context.report.print_table(table, title, list(rows[0]))


def _idle_pool(context: Context, stack: ExitStack, templates: Templates) -> None:
    sites = {name: Site(stack, templates["90 days"]) for name in ("idle pool", "none")}
    for name, site in sites.items():
        site.start_worker("--maintain", has_process_job=name != "none")
    costs = _run_bursts(context, sites, "plain", turns=9, seconds=0.6)
    _compare(context, "small jobs/s", _figures(costs, "per_second"), "≥ 0.9")
    _add_memory(context, "small jobs", sites)


def _batches(context: Context, stack: ExitStack, templates: Templates) -> None:
    sites = {name: Site(stack, template) for name, template in templates.items()}
    for verb in ("create", "add to", "poll"):
        ways = {name: partial(run_request, site, verb) for name, site in sites.items()}
        costs = take_turns(ways, context.pick(25, 3))
        what = f"CPU ms to {verb} a batch"
        _compare(context, what, _figures(costs, "cpu_ms"), "≤ 1.3")
        print_statements(context, what, costs["90 days"][-1])


def _query(context: Context, stack: ExitStack, templates: Templates) -> None:
    site = Site(stack, templates["90 days"])
    site.start_worker("--maintain", has_process_job=False, logs_jobs=True)
    sites = {"defaults": site}
    costs = _run_bursts(context, sites, "one query", turns=16, seconds=1)
    (rates,) = _figures(costs, "per_second").values()
    row = {"jobs/s": median(rates), "lowest": min(rates), "highest": max(rates)}
    context.report.add("ordinary_query", row)
    _add_memory(context, "one query", sites)


def _pinning(context: Context, stack: ExitStack, templates: Templates) -> None:
    cores = os.sched_getaffinity(0)
    if len(cores) < 2 or shutil.which("taskset") is None:
        print("ordinary: pinning is left out, it needs taskset and two cores")
        return
    prefixes = {"pinned": ["taskset", "--cpu-list", str(max(cores))], "unpinned": []}
    sites = {name: Site(stack, templates["90 days"]) for name in prefixes}
    for name, site in sites.items():
        # Pinning also shrinks the process pool, which would be a second difference.
        site.start_worker(
            "--maintain", has_process_job=False, logs_jobs=True, prefix=prefixes[name]
        )
    for option in ("one query", "releases the GIL"):
        costs = _run_bursts(context, sites, option, turns=11, seconds=0.8)
        _compare(context, f"jobs/s, {option}", _figures(costs, "per_second"))
        _compare(context, f"worker CPU ms, {option}", _figures(costs, "python_ms"))


CASES: Final[Mapping[str, Callable[[Context, ExitStack, Templates], None]]] = {
    "idle-pool": _idle_pool,
    "batches": _batches,
    "query": _query,
    "pinning": _pinning,
}


def _run_bursts(
    context: Context, sites: Mapping[str, Site], option: str, *, turns: int, seconds: float
) -> dict[str, list[Cost]]:
    ways = {name: Bursts(site, option, seconds=seconds) for name, site in sites.items()}
    for bursts in ways.values():
        bursts.warm_up(3)
    costs = take_turns(ways, context.pick(turns, 3))
    for name in costs:
        print_statements(context, f"{option}, {name}", costs[name][-1])
    return costs


def _figures(costs: Mapping[str, Sequence[Cost]], attribute: str) -> dict[str, list[float]]:
    return {name: [getattr(cost, attribute) for cost in turns] for name, turns in costs.items()}


def _compare(
    context: Context, what: str, figures: Mapping[str, Sequence[float]], goal: str | None = None
) -> None:
    """Record the ratio of the first variant's turns to the second's."""
    first, second = figures.values()
    row = {"what": what, "A / B": " / ".join(figures), "A": median(first), "B": median(second)}
    context.report.add("ordinary", {**row, **ratio_of(first, second), "goal": goal})


def _add_memory(context: Context, load: str, sites: Mapping[str, Site]) -> None:
    for name, site in sites.items():
        row = {"after": load, "worker": name, "MB": resident_megabytes(site.worker.pid)}
        context.report.add("ordinary_memory", row)
