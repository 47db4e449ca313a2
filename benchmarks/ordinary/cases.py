"""``ordinary``: costs on a site with a history, every pool, and a connection for each request."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from statistics import median
from time import monotonic
from typing import Final

from tools.postgres import PostgresServer

from ..context import Context
from ..database import SETTINGS
from ..processes import CHECKOUT
from ..revisions import checked_out
from ..turns import ratio_of, take_turns
from ..usage import HAS_PROC, resident_megabytes
from .loads import Bursts, Cost, Overload, Requests
from .prices import price_jobs, price_requests, print_statements
from .sites import Site, Template, build_template

_SETTINGS: Final = SETTINGS | {
    "shared_preload_libraries": "pg_stat_statements",
    # It would run in the turns of others, and change the plans of only one side.
    "autovacuum": "off",
}

#: What child.py needs in an older checkout.
_COPIED: Final = ("ordinary", "database.py", "history.py")

#: The cases that don't need ``--revision``.
_WORKING_TREE_ONLY: Final = {"prices", "pinning"}

#: By side: "new" is the working tree, and "old" the revision.
Templates = Mapping[str, Template]


def run(context: Context) -> None:
    """Measure, print and record each case, on a server of its own with ``pg_stat_statements``."""
    if not HAS_PROC:
        print("ordinary: left out, there is no /proc")
        return
    cases = context.cases_of(CASES)
    settings = _SETTINGS | {"pg_stat_statements.track_planning": "on" if context.top else "off"}
    with PostgresServer.ephemeral(settings=settings) as server, ExitStack() as stack:
        checkouts = {"new": CHECKOUT}
        if not _WORKING_TREE_ONLY.issuperset(cases):
            checkouts["old"] = stack.enter_context(checked_out(context.revision, *_COPIED))
        assert server.pid is not None
        build = partial(build_template, server_url=server.url(), server_pid=server.pid)
        with ThreadPoolExecutor() as threads:
            templates = dict(zip(checkouts, threads.map(build, checkouts.values()), strict=True))
        for case in cases:
            began = monotonic()
            with ExitStack() as sites:
                CASES[case](context, sites, templates)
            print(f"  {case} took {monotonic() - began:.0f} s", flush=True)
    legend = f"; new is the working tree, old is {context.revision}" if "old" in checkouts else ""
    for table, title in (
        ("ordinary", f"ordinary: medians of interleaved turns{legend}"),
        ("ordinary_memory", "ordinary: resident memory of the worker, without its children"),
    ):
        if rows := context.report.results.get(table):
            context.report.print_table(table, title, list(rows[0]))


def _prices(context: Context, stack: ExitStack, templates: Templates) -> None:
    price_requests(context, stack, templates["new"])
    site = Site(stack, templates["new"])
    site.start_worker("--maintain")
    price_jobs(context, site)
    _add_memory(context, "every option", {"new": site})


def _idle_pool(context: Context, stack: ExitStack, templates: Templates) -> None:
    for side, source in templates.items():
        with ExitStack() as pair:
            sites = {name: Site(pair, source) for name in ("idle pool", "none")}
            for name, site in sites.items():
                site.start_worker("--maintain", has_process_job=name != "none")
            costs = _run_bursts(context, sites, "plain", turns=9, seconds=0.6)
            _compare(context, f"small jobs/s, {side}", _figures(costs, "per_second"), "≥ 0.9")
            _add_memory(context, f"small jobs, {side}", sites)


def _batches(context: Context, stack: ExitStack, templates: Templates) -> None:
    requests = {"create": "batch", "add to": "add to a batch", "poll": "poll a batch"}
    for side, source in templates.items():
        sites = {"90 days": Site(stack, source), "day one": Site(stack, source, is_aged=False)}
        for verb, request in requests.items():
            ways = {name: Requests(site, request) for name, site in sites.items()}
            costs = take_turns(ways, context.pick(25, 3))
            what = f"CPU ms to {verb} a batch, {side}"
            _compare(context, what, _figures(costs, "cpu_ms"), "≤ 1.3")
            print_statements(context, what, costs["90 days"][-1])


def _step(context: Context, stack: ExitStack, templates: Templates) -> None:
    sites = _start_sides(stack, templates, "--maintain")
    costs = _run_bursts(context, sites, "one step", turns=11, seconds=0.8)
    _compare(context, "server CPU ms, one step", _figures(costs, "server_ms"), "≤ 0.6")


def _options(context: Context, stack: ExitStack, templates: Templates) -> None:
    sites = {side: Site(stack, source) for side, source in templates.items()}
    for suffix, is_persistent in (("", False), (", persistent", True)):
        for option in ("after", "debounce", "unique_for"):
            ways = {
                side: Requests(site, option, is_persistent=is_persistent)
                for side, site in sites.items()
            }
            costs = take_turns(ways, context.pick(25, 3))
            what = f"CPU ms to enqueue, {option}{suffix}"
            _compare(context, what, _figures(costs, "cpu_ms"), "≤ 0.7")
            print_statements(context, what, costs["new"][-1])


def _query(context: Context, stack: ExitStack, templates: Templates) -> None:
    sites = _start_sides(stack, templates, "--maintain", logs_jobs=True)
    costs = _run_bursts(context, sites, "one query", turns=16, seconds=1)
    _compare(context, "jobs/s, one query", _figures(costs, "per_second"), "≥ 1.15")
    _add_memory(context, "one query", sites)


def _tenants(context: Context, stack: ExitStack, templates: Templates) -> None:
    # No maintenance, which could be suspended while it holds a lock.
    sites = _start_sides(stack, templates)
    ways = {side: Overload(site) for side, site in sites.items()}
    _compare(context, "jobs/s, 1,000 tenants", take_turns(ways, context.pick(16, 3)), "≥ 1.1")
    _add_memory(context, "1,000 tenants", sites)


def _pinning(context: Context, stack: ExitStack, templates: Templates) -> None:
    cores = os.sched_getaffinity(0)
    if len(cores) < 2 or shutil.which("taskset") is None:
        print("ordinary: pinning is left out, it needs taskset and two cores")
        return
    prefixes = {"pinned": ["taskset", "--cpu-list", str(max(cores))], "unpinned": []}
    sites = {name: Site(stack, templates["new"]) for name in prefixes}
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
    "prices": _prices,
    "idle-pool": _idle_pool,
    "batches": _batches,
    "step": _step,
    "options": _options,
    "query": _query,
    "tenants": _tenants,
    "pinning": _pinning,
}


def _start_sides(
    stack: ExitStack, templates: Templates, *options: str, logs_jobs: bool = False
) -> dict[str, Site]:
    sites = {side: Site(stack, source) for side, source in templates.items()}
    for site in sites.values():
        # An idle process pool slows releases up to 0.10, which would hide any other difference.
        site.start_worker(*options, has_process_job=False, logs_jobs=logs_jobs)
    return sites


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
