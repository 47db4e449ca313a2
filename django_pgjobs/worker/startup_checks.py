"""The startup checks of every kind of worker: plain, supervised, embedded and Celery's.

They only warn. A worker waits for its database and checks the tables before it gets here.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from threading import Event, Thread
from typing import Final

import psycopg
from django.conf import settings as django_settings
from django.db import DatabaseError, connections

from ..adapters.django import explain_changed_internals
from ..adapters.versions import explain_untested
from ..conf import PgJobsSettings, get_settings
from ..definitions.definition import JobDefinition
from ..definitions.pools import PROCESSES, THREADS
from ..definitions.registry import Registry, registry
from ..operations.schedules.declared_schedules import list_unsynced, synchronize
from ..shards import on_shard
from ..store.connections.backends import read_pool_sizes
from ..store.connections.outage_log import describe
from ..store.connections.poolers import is_direct
from ..store.connections.sessions import SessionOptions, connect
from ..store.connections.stateless import is_stateless
from ..store.execute import WorkerId
from ..store.monitoring.server import ConnectionLimit, read_connection_limits
from ..store.monitoring.workers import read_vitals
from .checkups import Checkup, find_unserved_tasks, warn_of_unserved_tasks
from .monkey_patches import adapt_to_patches, warn_of_patches
from .options import WorkerOptions, connections_needed
from .pools.pool import list_needed_pools
from .role_checks import check_roles
from .watchdog import empty_context_arguments, run_in_thread

logger = logging.getLogger("django_pgjobs")
worker_logger = logging.getLogger("django_pgjobs.worker")

#: Seconds for which a locked table or an unresponsive server may delay the start.
_LONGEST_CHECK: Final = 10.0

_LIMITS = {
    "server": "max_connections (minus the connections reserved for superusers)",
    "database": "the CONNECTION LIMIT of the database",
    "role": "the CONNECTION LIMIT of the role",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class StartupChecks:
    """The checks of one worker.

    Attributes:
        maintains: Whether its process also runs dedicated maintenance.
        stands_in: Whether its process runs maintenance while no other does.
        sends_alerts: Whether its process also watches for problems.
        may_sync: Whether it syncs the schedules if ``DEBUG`` is on, as a development server does.
        celery_tasks: The jobs that it runs, if it runs them in Celery's pool.
        celery_connections: The connections that this adds, besides those of the tasks.
    """

    worker_id: WorkerId
    options: WorkerOptions
    maintains: bool
    sends_alerts: bool
    stands_in: bool = False
    may_sync: bool = False
    celery_tasks: Registry | None = None
    celery_connections: int = 0

    def run(self, reached: Sequence[PgJobsSettings]) -> None:
        """Check the process, and the databases that have been ``reached``."""
        # Here, because a module may have to be imported in the main thread.
        registry.discover()
        adapt_to_patches()
        if message := explain_untested():
            logger.warning(message)
        for message in explain_changed_internals():
            logger.warning(message)
        if self.celery_tasks is None:
            warn_of_patches()
            warn_of_small_pools(self.options, registry)
            _warn_of_shared_limits(self.options, registry)
            _warn_of_unused_limits(self.options.pool)
        for settings in reached:
            run_in_thread(self._check_database, settings, within=_LONGEST_CHECK)

    @contextmanager
    def checkups(self) -> Iterator[None]:
        """During a block, keep checking what can only be judged over time."""
        stopping = Event()
        for settings in self.options.served:
            run = Checkup(settings, registry, self.worker_id, maintains=self.maintains).run
            Thread(
                target=run,
                args=[stopping],
                name="pgjobs-checkup",
                daemon=True,
                **empty_context_arguments(),
            ).start()
        try:
            yield
        finally:
            stopping.set()
        # Such a worker usually exits before its first checkup.
        if self.options.until_empty:
            for settings in self.options.served:
                run_in_thread(self._check_tasks_left, settings, within=_LONGEST_CHECK)

    def _check_tasks_left(self, settings: PgJobsSettings) -> None:
        try:
            queues = find_unserved_tasks(settings, registry)
        except DatabaseError as error:
            logger.warning("Could not look for waiting Celery tasks: %s", describe(error))
            return
        finally:
            _close_connections()
        # The worker's row is gone, so its own queues look unserved if it was stopped early.
        warn_of_unserved_tasks(queues.difference(self.options.queues or ()), settings.database)

    def _check_database(self, settings: PgJobsSettings) -> None:
        jobs = registry if self.celery_tasks is None else self.celery_tasks
        needed = connections_needed(self.options, jobs, maintains=self.maintains)
        needed += self.celery_connections
        if self.sends_alerts:
            needed += 1
        check_connections(settings, needed, stands_in=self.stands_in)
        check_roles(settings, is_worker=True, maintains=self.maintains)
        check_schedules(settings.database, syncs=self.may_sync and django_settings.DEBUG)


def _warn_of_unused_limits(default_pool: str) -> None:
    for key in ("PROCESS_MAX_JOBS", "PROCESS_MAX_MEMORY_BYTES"):
        is_set = getattr(get_settings(), key.lower())
        if is_set and PROCESSES not in {default_pool, *list_needed_pools(registry, default_pool)}:
            logger.warning(
                "PGJOBS[%r] has no effect, because no job uses the process pool. Declare jobs "
                "with pool='processes', or start the worker with --pool processes.",
                key,
            )


def _warn_of_shared_limits(options: WorkerOptions, jobs: Iterable[JobDefinition]) -> None:
    """Warn if a strict worker's queues share a limit, where their order has no effect."""
    if not (options.is_strict and options.queues):
        return
    queues_by_line: defaultdict[tuple[str, bool, bool, int], set[str]] = defaultdict(set)
    for job in jobs:
        queue = job.queue or options.settings.default_queue
        for limit in job.limits:
            # Jobs that count a limit by different kinds of key never wait in one line.
            queues_by_line[limit.name, limit.per_tenant, bool(limit.by), job.priority].add(queue)
    shared: dict[str, list[str]] = {}
    for (name, *_), queues in queues_by_line.items():
        in_order = [queue for queue in options.queues if queue in queues]
        if len(in_order) > 1:
            shared.setdefault(name, in_order)
    for name, in_order in shared.items():
        logger.warning(
            "The queues %s share the limit %r at equal priorities. At a limit, priority decides "
            "the order, and --strict has no effect. Give the jobs in %r a higher priority.",
            ", ".join(map(repr, in_order)),
            name,
            in_order[0],
        )


def check_connections(
    settings: PgJobsSettings, needed: int = 0, *, stands_in: bool = False
) -> None:
    """Log a pooler, or warn if a connection limit is below a worker's ``needed`` peak.

    A worker that ``stands_in`` needs one more, unless a leader is already using that connection.
    """
    # The server doesn't know the limits of a pooler.
    if not settings.keeps_state:
        return
    alias = settings.database
    try:
        with connect(alias, "pgjobs start", SessionOptions.from_settings(settings)) as connection:
            if is_stateless(connection):
                # The worker logs the pooler if it has to poll.
                return
            if not is_direct(connection):
                logger.info("Database %r is reached through a pooler in session mode.", alias)
            elif needed:
                lease = settings.lease_duration
                if stands_in and not read_vitals(connection, lost_after=lease).leader_id:
                    needed += 1
                for sentence in explain_shortage(needed, read_connection_limits(connection)):
                    logger.warning(sentence)
    except psycopg.Error as error:
        logger.warning("Could not read the connection limits: %s", describe(error))


def check_schedules(alias: str, *, syncs: bool = False) -> None:
    """Warn about schedules whose declaration differs from the database. ``syncs`` writes them."""
    try:
        with on_shard(alias):
            if syncs:
                _sync_schedules()
            names = list_unsynced(registry, with_taken=True)
    except Exception as error:
        logger.warning("Could not compare the schedules with the database: %s", describe(error))
        return
    finally:
        _close_connections()
    if names:
        logger.warning(
            "Schedules differ between the code and the database: %s. If this is the latest code, "
            "run manage.py migrate or pgjobs_schedules --sync.",
            ", ".join(names),
        )


def _close_connections() -> None:
    # The process doesn't otherwise use Django's connections, but call_command's caller may.
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            connection.close()


def _sync_schedules() -> None:
    try:
        if changes := synchronize(registry):
            logger.info("Synced the schedules, because DEBUG is on: %s", changes)
    except DatabaseError as error:
        # A worker's role may only read them.
        logger.info("Could not sync the schedules: %s", describe(error))


def explain_shortage(needed: int, limits: Iterable[ConnectionLimit]) -> list[str]:
    """Return a message for each limit that leaves fewer than ``needed`` connections free."""
    return [
        f"The worker needs up to {needed} connections, but {_LIMITS[limit.holder]} allows "
        f"{limit.allowed}, and {limit.in_use} are in use. Lower its concurrency, raise the limit, "
        "or use a pooler."
        for limit in limits
        if needed > limit.allowed - limit.in_use
    ]


def warn_of_small_pools(options: WorkerOptions, registry: Registry) -> None:
    """Log a warning for each connection pool with fewer connections than handler threads."""
    fitted = options.fit_connection_pools(registry)
    if fitted != options:
        worker_logger.info(
            "default threads were reduced to fit Django's connection pool: concurrency=%s "
            "async_threads=%s. For more, raise max_size in OPTIONS['pool'].",
            fitted.sizes[THREADS],
            fitted.settings.async_threads,
        )
    # A child process has a connection pool of its own, and runs one job at a time.
    threads = options.count_threads(registry)
    for alias, size in read_pool_sizes().items():
        if size < threads:
            worker_logger.warning(
                "The connection pool of DATABASES[%r] has %d connections, but the worker runs "
                "handlers in %d threads. Jobs will wait for a connection, and fail if that times "
                "out. Raise max_size in OPTIONS['pool'], or lower the concurrency.",
                alias,
                size,
                threads,
            )
