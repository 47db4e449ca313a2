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
        jobs: the backlog in ``steps``.
        extras: packages that its jobs need. They get it an environment of its own.
    """

    name: str
    adapter: str
    requirements: tuple[str, ...]
    left: str
    settings: str
    variables: Mapping[str, str] = field(default_factory=dict)
    jobs: int = 20_000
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
    _ours("django-pgjobs", "recommended: sync jobs in 10 threads, batch 500", {}),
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
    Peer(
        name="oban",
        adapter="oban",
        requirements=("oban",),
        left="SELECT count(*) FROM oban_jobs WHERE state <> 'completed'",
        settings="async jobs, limit 100, pool of 20, uvloop, LISTEN",
    ),
    Peer(
        name="chancy",
        adapter="chancy",
        requirements=("chancy", "psycopg[binary]"),
        left="SELECT count(*) FROM chancy_jobs WHERE state IN ('pending', 'running')",
        settings="async jobs, concurrency 100, eager polling, LISTEN",
    ),
    Peer(
        name="awa-pg",
        adapter="awa",
        requirements=("awa-pg", "psycopg[binary]", "uvloop"),
        left="SELECT (SELECT count(*) FROM awa.ready_entries) "
        "- (SELECT coalesce(sum(completed_count), 0) FROM awa.receipt_completion_batches)",
        settings="async jobs, 4096 at a time, batch 512, completions of 2048, uvloop, LISTEN",
        variables={"AWA_COMPLETION_SHARDS": "1", "AWA_COMPLETION_BATCH_SIZE": "2048"},
    ),
    Peer(
        name="django-tasks-db",
        adapter="django_tasks",
        requirements=("django-tasks-db", "django>=6", "psycopg[binary]"),
        left="SELECT count(*) FROM django_tasks_database_dbtaskresult "
        "WHERE status IN ('READY', 'RUNNING')",
        settings="sync jobs, one at a time (it has no more), interval 0.1 s",
    ),
    Peer(
        name="django-ox",
        adapter="django_tasks",
        requirements=("django-ox", "django>=6", "psycopg[binary]"),
        left="SELECT count(*) FROM django_ox_oxtask WHERE status IN ('READY', 'RUNNING')",
        settings="sync jobs, 4 threads, interval 0.1 s",
    ),
    Peer(
        name="dj-queue",
        adapter="django_tasks",
        requirements=("dj-queue", "django>=6", "psycopg[binary]"),
        left="SELECT count(*) FROM dj_queue_jobs WHERE finished_at IS NULL",
        settings="sync jobs, 8 threads, interval 0.1 s, LISTEN",
    ),
)

_STEADY: Final = {
    "BENCHMARK_STEADY": "1",
    "BENCHMARK_RUN_TIME": "0.02",
    "BENCHMARK_CONN_MAX_AGE": "0",
}

#: For the ``steady`` benchmark. Ours comes first.
STEADY_PEERS: Final = tuple(
    replace(peer, settings="defaults", variables=_STEADY)
    for peer in (*OURS, *PEERS)
    if peer.name in {"django-pgjobs", "pgqueuer", "procrastinate"}
)
STEADY_CELERY: Final = replace(
    STEADY_PEERS[0],
    adapter="pgjobs_celery",
    variables=_STEADY | {"BENCHMARK_RUN_TIME": "0.1", "C_FORCE_ROOT": "1"},
)

_STEPS: Final = replace(OURS[0], adapter="pgjobs_steps")
_ABSURD: Final = Peer(
    name="absurd-sdk",
    adapter="absurd_steps",
    requirements=("absurd-sdk", "django-absurd"),
    left="SELECT count(*) FROM absurd.t_default WHERE state <> 'completed'",
    settings="10 threads that share one client",
    jobs=16_000,
)

#: For the ``steps`` benchmark, in which a job is a workflow. Ratios are to the first.
WORKFLOW_PEERS: Final = (
    _STEPS,
    replace(_STEPS, settings="the same, atomic steps", variables={"BENCHMARK_ATOMIC": "1"}),
    Peer(
        name="dbos",
        adapter="dbos_steps",
        requirements=("dbos",),
        left="SELECT count(*) FROM dbos.workflow_status WHERE status <> 'SUCCESS'",
        settings="20 threads, pool of 20, polling every 20 ms",
        jobs=4_000,
    ),
    _ABSURD,
    replace(_ABSURD, settings="10 clients, batch 10", variables={"BENCHMARK_CLIENTS": "1"}),
)
