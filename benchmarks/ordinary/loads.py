"""Loads on a site. Each call of one is a turn, and returns what it measured."""

from __future__ import annotations

from dataclasses import dataclass
from time import perf_counter
from typing import Any, Final

from ..processes import wait_until
from ..statement_stats import read_statements, reset_statements
from ..usage import exact_seconds, tree_seconds
from .sites import Site

#: Requests per turn on a persistent connection. The server caches a plan after five.
_WARM_REQUESTS: Final = 6

#: Jobs of the smallest burst: two for each thread.
SMALL_BURST: Final = 20

_NEWEST: Final = "SELECT FROM jobs_active ORDER BY id DESC LIMIT 1"


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """What one request or job cost, as the mean of a turn. Times in ms are CPU times."""

    python_ms: float
    server_ms: float
    per_second: float
    statements: list[dict[str, Any]]

    @property
    def cpu_ms(self) -> float:
        """The time of Python and the server together."""
        return self.python_ms + self.server_ms

    @property
    def calls(self) -> float:
        """The number of statements, including ``BEGIN`` and ``COMMIT``."""
        return float(sum(statement["calls"] for statement in self.statements))


class Requests:
    """Requests on new connections, or on a persistent one. Connecting doesn't count."""

    def __init__(self, site: Site, name: str, *, is_persistent: bool = False) -> None:
        self._site = site
        self._name = name
        self._is_persistent = is_persistent
        self._backend = 0

    def __call__(self) -> Cost:
        """Measure a turn."""
        site = self._site
        if not self._backend or not self._is_persistent:
            self._backend = site.call("connect")
        times = _WARM_REQUESTS if self._is_persistent else 1
        reset_statements(site.observer)
        python = exact_seconds(site.web.pid)
        server = exact_seconds(self._backend)
        began = perf_counter()
        site.call("request", self._name, times)
        return Cost(
            per_second=times / (perf_counter() - began),
            python_ms=(exact_seconds(site.web.pid) - python) * 1000 / times,
            server_ms=(exact_seconds(self._backend) - server) * 1000 / times,
            statements=read_statements(site.observer, times),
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
    reset_statements(site.observer)
    python = tree_seconds(site.worker.pid)
    server = _server_seconds(site)
    began = perf_counter()
    site.call("commit")
    wait_until(lambda: _is_done(site), pause=0.015)
    cost = Cost(
        per_second=size / (perf_counter() - began),
        python_ms=(tree_seconds(site.worker.pid) - python) * 1000 / size,
        server_ms=(_server_seconds(site) - server) * 1000 / size,
        statements=read_statements(site.observer, size),
    )
    failed = site.count("jobs_completed WHERE status <> 'completed'")
    assert not failed, f"Jobs failed ({option}), so the measurement is invalid."
    return cost


def _is_done(site: Site) -> bool:
    assert site.worker.poll() is None, "The worker exited."
    return not site.observer.execute(_NEWEST).rowcount


def _server_seconds(site: Site) -> float:
    # The whole server, because a handler's backend may exit before the turn ends.
    observer = exact_seconds(site.observer.info.backend_pid)
    return tree_seconds(site.source.server_pid) - observer
