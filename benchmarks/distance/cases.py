"""The cases of ``distance``: the rows of ``width`` and the queues of ``rivals``, far away."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from statistics import median
from typing import Final
from urllib.parse import urlsplit

from tools.pgbouncer import PgBouncer
from tools.postgres import PostgresServer

from ..context import Context
from ..database import SETTINGS
from ..ordinary.loads import Cost, run_burst, run_calls
from ..ordinary.sites import Site, Template, build_template, tracking_server
from ..peers import rivals
from ..processes import CHECKOUT
from ..revisions import checked_out
from ..turns import ratio_of, take_turns
from ..usage import HAS_PROC
from ..width.table import add_finished, select_rows
from .proxy import Distance
from .standby import slow_commits

#: The seconds of a round trip and of a commit.
_HOSTED: Final = (0.002, 0.008)
_FAR: Final = (0.005, 0.02)

_RIVAL_CASES: Final = {"quickstart": _HOSTED, "tuned": _FAR}

CASES: Final = ("direct", "pooler", *_RIVAL_CASES)


def run(context: Context) -> None:
    """Measure, print and record the chosen cases."""
    if not HAS_PROC:
        print("distance: left out, there is no /proc")
        return
    for case in context.cases_of(CASES):
        if case in _RIVAL_CASES:
            _compare_rivals(context, case)
        else:
            _measure_features(context, case)


def _compare_rivals(context: Context, case: str) -> None:
    trip, commit = _RIVAL_CASES[case]
    with (
        PostgresServer.ephemeral(settings=SETTINGS) as server,
        slow_commits(server.url(), commit),
    ):
        far = replace(context, server_url=server.url(), cases=[case])
        rivals.run(far, table=f"distance, {case}", round_trip=trip)


def _measure_features(context: Context, case: str) -> None:
    title = f"distance, {case}: per call or job"
    with ExitStack() as stack:
        checkouts = {"new": CHECKOUT}
        if context.revision:
            old = checked_out(context.revision, "width/*.py", "ordinary/child.py")
            checkouts["old"] = stack.enter_context(old)
        sites = {}
        for side, checkout in checkouts.items():
            server = stack.enter_context(tracking_server(times_planning=False, fsync="off"))
            template = build_template(server, "benchmarks.width.settings", checkout)
            sites[side] = _FarSite(stack, template, is_pooled=case == "pooler")
        measure = partial(_measure, context, title, sites)
        calls = sites["new"].call("list_calls")
        for name in select_rows(context, calls):
            (size, _), times, is_test = calls[name]
            if not is_test:
                measure(name, partial(run_calls, name=name, size=size, times=min(times, 5)))
        bursts = sites["new"].call("list_bursts")
        for site in sites.values():
            # The calls have left jobs that would compete with a burst, or count as its failures.
            site.observer.execute("DELETE FROM jobs_active")
            site.observer.execute("DELETE FROM jobs_completed WHERE status <> 'completed'")
            site.start_worker("--maintain")
        for name in select_rows(context, bursts):
            _, size = bursts[name]
            measure(name, partial(run_burst, option=name, size=size))
    context.report.print_table(title, title, list(context.report.results[title][0]))


class _FarSite(Site):
    """A site whose processes reach their database through a delaying proxy."""

    def __init__(self, stack: ExitStack, source: Template, *, is_pooled: bool) -> None:
        trip, commit = _HOSTED
        url = source.server_url
        if is_pooled:
            url = stack.enter_context(PgBouncer(url).running()).url(urlsplit(url).path[1:])
        self.proxy = stack.enter_context(Distance(url, trip))
        stack.enter_context(slow_commits(source.server_url, commit))
        super().__init__(stack, source, reach=self.proxy.url_for)
        # Django's default, which only a worker's connections notice.
        self._variables["BENCHMARK_CONN_MAX_AGE"] = "0"
        add_finished(self, "small")


def _measure(
    context: Context,
    title: str,
    sites: Mapping[str, _FarSite],
    name: str,
    load: Callable[[Site], Cost],
) -> None:
    def take_turn(site: _FarSite) -> tuple[float, float]:
        cost = load(site)
        began, ended = cost.span
        trips = sum(began <= at <= ended for at in site.proxy.trips)
        return 1000 / cost.per_second, trips / cost.count

    ways = {side: partial(take_turn, site) for side, site in sites.items()}
    turns = take_turns(ways, context.pick(5, 1))
    times = {side: [ms for ms, _ in figures] for side, figures in turns.items()}
    trips = {side: median(trips for _, trips in figures) for side, figures in turns.items()}
    row = {"row": name, "ms": median(times["new"]), "round trips": trips["new"]}
    if "old" in turns:
        row |= {"old round trips": trips["old"], **ratio_of(times["old"], times["new"])}
    context.report.add(title, row)
