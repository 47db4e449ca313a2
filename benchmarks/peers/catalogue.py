"""The compared queues: packages, adapters and settings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final


@dataclass(frozen=True, slots=True)
class Peer:
    """A queue.

    Attributes:
        name: of its package, and after a comma of the variant.
        adapter: module of ``adapters``.
        requirements: what to install.
        left: SQL that counts the jobs not yet finished.
        settings: description of those that differ from its defaults.
        variables: environment variables for these settings.
        extras: packages that its jobs need. They get it an environment of its own.
    """

    name: str
    adapter: str
    requirements: tuple[str, ...]
    left: str
    settings: str
    variables: Mapping[str, str] = field(default_factory=dict)
    extras: tuple[str, ...] = ()

    @property
    def is_ours(self) -> bool:
        """True for django-pgjobs, which runs from the checkout."""
        return not self.requirements

    @property
    def package(self) -> str:
        """The name of its package."""
        return self.name.partition(",")[0]

    @property
    def slug(self) -> str:
        """Its name as part of a database name."""
        return "peer_" + "".join(letter if letter.isalpha() else "_" for letter in self.name)


def _ours(name: str, settings: str, variables: Mapping[str, str]) -> Peer:
    return Peer(
        name=name,
        adapter="pgjobs",
        requirements=(),
        left="SELECT count(*) FROM jobs_active",
        settings=settings,
        variables=variables,
    )


_TUNED: Final = {"BENCHMARK_PGJOBS": '{"CONCURRENCY": 1}'}

#: The report expects these three, in this order.
OURS: Final = (
    _ours("django-pgjobs", "defaults: sync jobs in 10 threads, batch 500", {}),
    _ours("django-pgjobs, tuned", "sync jobs in 1 thread, batch 500", _TUNED),
    _ours(
        "django-pgjobs, tuned async",
        "async jobs, 100 at a time, batch 500",
        {**_TUNED, "BENCHMARK_ASYNC": "1"},
    ),
)

PEERS: Final = (
    Peer(
        name="procrastinate",
        adapter="procrastinate",
        requirements=("procrastinate", "psycopg[binary]"),
        left="SELECT count(*) FROM procrastinate_jobs WHERE status IN ('todo', 'doing')",
        settings="async jobs, concurrency 30, pool of 20, LISTEN",
    ),
    Peer(
        name="pgqueuer",
        adapter="pgqueuer",
        requirements=("pgqueuer[asyncpg]",),
        left="SELECT count(*) FROM pgqueuer",
        settings="async jobs, batch 500, asyncpg, uvloop, LISTEN",
    ),
)

#: Only in the ``memory`` and ``rivals`` benchmarks.
TASKS_DB: Final = Peer(
    name="django-tasks-db",
    adapter="photos",
    requirements=("django-tasks-db", "django>=6", "psycopg[binary]"),
    left="",
    settings="defaults",
)

_STEADY: Final = {
    "BENCHMARK_STEADY": "1",
    "BENCHMARK_RUN_TIME": "0.02",
    "BENCHMARK_CONN_MAX_AGE": "0",
}

#: For the ``steady`` benchmark. Ours comes first.
STEADY_PEERS: Final = tuple(
    replace(peer, settings="defaults", variables=_STEADY) for peer in (OURS[0], *PEERS)
)
