"""Loads on a site. Each call of one is a turn, and returns what it measured."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from time import time
from typing import Any, Final

from ..context import Context
from ..processes import wait_until
from ..statement_stats import read_statements, reset_statements
from ..usage import exact_seconds, tree_seconds
from .sites import Site

#: Jobs of the smallest burst: two for each thread.
SMALL_BURST: Final = 20

_NEWEST: Final = "SELECT FROM jobs_active ORDER BY id DESC LIMIT 1"


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """What one request or job cost, as the mean of a turn. Times in ms are CPU times."""

    python_ms: float
    server_ms: float
    per_second: float
    #: How many there were, and the times at which the turn began and ended.
    count: int
    span: tuple[float, float]
    statements: list[dict[str, Any]]

    @property
    def cpu_ms(self) -> float:
        """The time of Python and the server together."""
        return self.python_ms + self.server_ms

    @property
    def calls(self) -> float:
        """The number of statements, including ``BEGIN`` and ``COMMIT``."""
        return float(sum(statement["calls"] for statement in self.statements))


def run_request(site: Site, name: str) -> Cost:
    """Measure a request on a new connection. Connecting doesn't count."""
    backend = site.call("connect")
    return _measure(
        site, site.web.pid, 1, lambda: site.call("request", name), lambda: exact_seconds(backend)
    )


def run_calls(site: Site, name: str, size: int, times: int) -> Cost:
    """Measure calls in the web process, without their preparation."""
    site.call("stage_calls", name, size, times)
    return _measure(
        site, site.web.pid, times, lambda: site.call("make_calls"), lambda: _server_seconds(site)
    )


class Bursts:
    """Bursts of jobs for the site's worker, each sized from the last to take about ``seconds``."""

    def __init__(self, site: Site, option: str, *, seconds: float) -> None:
        self._site = site
        self._option = option
        self._seconds = seconds
        self._size = SMALL_BURST

    def warm_up(self, turns: int) -> None:
        """Let the worker start and open its connections, and let the size settle."""
        for _ in range(turns):
            self()

    def __call__(self) -> Cost:
        """Measure a turn."""
        cost = run_burst(self._site, self._option, self._size)
        self._size = max(SMALL_BURST, round(cost.per_second * self._seconds))
        return cost


def run_burst(site: Site, option: str, size: int) -> Cost:
    """Measure a burst of jobs, from its commit until none is left."""
    site.call("stage", option, size)

    def run() -> None:
        site.call("commit")
        wait_until(lambda: _is_done(site), pause=0.015)

    cost = _measure(site, site.worker.pid, size, run, lambda: _server_seconds(site))
    failed = site.count("jobs_completed WHERE status <> 'completed'")
    assert not failed, f"Jobs failed ({option}), so the measurement is invalid."
    return cost


def print_statements(context: Context, label: str, cost: Cost) -> None:
    """Print and record the most expensive statements, if ``--top`` asks for them."""
    if context.top and cost.statements:
        table = f"statements: {label}"
        context.report.results[table] = cost.statements[: context.top]
        context.report.print_table(table, table, list(cost.statements[0]))


def _measure(
    site: Site, pid: int, count: int, run: Callable[[], object], read_server: Callable[[], float]
) -> Cost:
    """Return the cost of each of the ``count`` things that ``run`` makes a process do."""
    reset_statements(site.observer)
    python = tree_seconds(pid)
    server = read_server()
    began = time()
    run()
    ended = time()
    return Cost(
        per_second=count / (ended - began),
        count=count,
        span=(began, ended),
        python_ms=(tree_seconds(pid) - python) * 1000 / count,
        server_ms=(read_server() - server) * 1000 / count,
        statements=read_statements(site.observer, count),
    )


def _is_done(site: Site) -> bool:
    assert site.worker.poll() is None, "The worker exited."
    return not site.observer.execute(_NEWEST).rowcount


def _server_seconds(site: Site) -> float:
    # The whole server, because a handler's backend may exit before the turn ends.
    observer = exact_seconds(site.observer.info.backend_pid)
    return tree_seconds(site.source.server_pid) - observer
