"""Our worker inside Celery's: it serves the queues that Celery consumes, with Celery's pool.

It has two pools. Celery's pool takes the place of our process pool, and runs all tasks. One thread
runs the *settle* jobs, which tell Celery of tasks that ended without its knowledge (see
running/settling.py). There is one *database worker* for each shard that it serves.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Any

import psycopg
from celery.concurrency import prefork

from ...conf import get_settings
from ...definitions.definition import JobDefinition
from ...definitions.pools import PROCESSES, THREADS
from ...definitions.registry import Registry
from ...exceptions import DuplicateJobName
from ...operations.privacy.erased_tasks import SETTLE
from ...states import SETTLE_QUEUE
from ...worker.attempts import Attempt
from ...worker.database_worker import SharedParts
from ...worker.options import WorkerOptions
from ...worker.pools.factory import thread_pool
from ...worker.pools.pool import PoolGroup, Routing
from ...worker.run.stopping.deadlines import DeadlineWatch
from ...worker.worker import Worker
from .. import internals
from ..broker.options import TransportOptions, orders_queues
from ..broker.revoking import CELERY_WORKER_SUFFIX
from ..connections import SHARED_AT_MOST
from ..running.definitions import register
from .pool import CeleryPool

logger = logging.getLogger("django_pgjobs.worker")


class _Routing(Routing):
    def pool_of(self, job_name: str, *, losses: int = 0) -> str:
        """Return a job's usual pool, even after a crash: this worker can't run a job alone."""
        return super().pool_of(job_name)


class CeleryWorker(Worker):
    """Claims for Celery's ``consumer``. Its own thread only settles tasks, and requeues jobs."""

    _id_suffix = CELERY_WORKER_SUFFIX
    _routing_class = _Routing
    _has_new_queues = False
    pool: CeleryPool

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        transport_options = consumer.app.conf.broker_transport_options
        self._is_sorted = (
            TransportOptions.parse(transport_options).queue_order_strategy == "sorted"
        )
        self.options = options = WorkerOptions(
            queues={SETTLE_QUEUE: 1},
            is_strict=orders_queues(transport_options),
            concurrency=1,
            async_concurrency=1,
            process_concurrency=internals.count_slots(consumer),
            settings=get_settings(),
        )
        self.served = options.served
        self.tasks = _Tasks(consumer)
        super().__init__(options, self.tasks)
        for database_worker in self._database_workers:
            # As with Redis, a task's priority outranks the order of the queues.
            database_worker.order.compares_priorities = options.is_strict

    @property
    def extra_connections(self) -> int:
        """The connections for reading the bus, and for the starts, sends and results of tasks."""
        for_bus = 1
        slots = internals.count_slots(self._consumer)
        if isinstance(self._consumer.pool, prefork.TaskPool):
            # Each child process keeps one connection.
            return for_bus + slots
        # Threads and greenlets share one for their starts, and a few for everything else.
        for_starts = 1
        return for_bus + for_starts + min(slots, SHARED_AT_MOST)

    def announce(self) -> None:
        """Write the worker's row now, because commands are only sent if there is one."""
        with suppress(psycopg.Error):
            self._database_workers[0].heartbeat.beat()

    def warn_of_unserved_queues(self) -> None:
        """Name the queues that tasks are routed to and that a worker without ``-Q`` leaves out."""
        if internals.has_chosen_queues(app := self._consumer.app):
            return
        served = list(app.amqp.queues.consume_from)
        routed = {job.queue for job in self.tasks if job.queue and job.name != SETTLE}
        if unserved := sorted(routed.difference(served)):
            logger.warning(
                "Tasks are routed to queues that this worker doesn't serve: %s. Unless another "
                "worker serves them, start this one with -Q %s.",
                ", ".join(unserved),
                ",".join([*served, *unserved]),
            )

    def consume(self, queue: str, receive: Callable[[dict[str, Any]], None] | None) -> None:
        """Deliver a queue's jobs to ``receive`` from now on. With None, stop serving the queue."""
        if receive is None:
            self.pool.receivers.pop(queue, None)
            self._serve_queues()
        else:
            logger.info("serving queue: queue=%s worker=%s", queue, self.worker_id)
            self.pool.receivers[queue] = receive
            self._capacity.declare([(queue, PROCESSES)])
            self._has_new_queues = True

    def serve_new_queues(self) -> None:
        """Start claiming once Celery's loop runs.

        Celery adds its queues one by one, and a claim in between would ignore their order.
        """
        if self._has_new_queues:
            self._serve_queues()

    def _serve_queues(self) -> None:
        """Make every shard's claims use the queues that Celery consumes now."""
        self._has_new_queues = False
        queues = sorted(self.pool.receivers) if self._is_sorted else self.pool.receivers
        for database_worker in self._database_workers:
            database_worker.order.replace([*queues, SETTLE_QUEUE])
        self._wake_claimers()

    def _shared_parts(self, concurrency: int) -> SharedParts:
        return super()._shared_parts(internals.count_slots(self._consumer))

    def _new_pools(self, registry: Registry) -> PoolGroup:
        dependencies = self._pool_dependencies(registry)
        loads = self._capacity.loads
        watch = DeadlineWatch()
        self.pool = CeleryPool(self._consumer, loads[PROCESSES], dependencies, self._free_slot)
        threads = thread_pool(loads[THREADS], dependencies, watch, lambda attempt: None)
        return PoolGroup({THREADS: threads, PROCESSES: self.pool}, watch, self.pool.force_stop)

    def _free_slot(self, attempt: Attempt) -> None:
        """Free the slot of an attempt that is still in flight, so that another can be claimed."""
        for settings, database_worker in zip(self.served, self._database_workers, strict=True):
            if settings.database == attempt.context.database:
                database_worker.in_flight.free_slots([attempt])

    def _prepare_process(self) -> bool:
        # The parent of a prefork pool runs no tasks, and its forks would inherit the hooks' state.
        return isinstance(self._consumer.pool, prefork.TaskPool) or super()._prepare_process()

    def _is_told_to_stop(self) -> bool:
        # Celery waits for its tasks before it stops this worker.
        if self._exit_reason is None:
            return internals.is_worker_stopping()
        return super()._is_told_to_stop()

    @property
    def _exits_when_isolated(self) -> bool:
        """False: it keeps reconnecting, as Celery's worker does with any broker."""
        return False


class _Tasks(Registry):
    """The jobs of a consumer's tasks. They have no limits, because Celery applies its own."""

    def __init__(self, consumer: Any) -> None:
        super().__init__()
        self._consumer = consumer
        self._add_tasks(list(consumer.app.tasks))
        self.finders.append(self._find_reloaded)

    def _add_tasks(self, names: Iterable[str]) -> None:
        registered = Registry()
        register(self._consumer.app, registered, names)
        for job in registered:
            # The hook comes with every task, and the claimers of two shards may find the same one.
            with suppress(DuplicateJobName):
                self.add(job if job.name == SETTLE else replace(job, limits=(), pool=PROCESSES))

    def _find_reloaded(self, name: str) -> JobDefinition | None:
        """Find a task that ``pool_restart`` or a test's ``worker.reload()`` has added."""
        if name in self._consumer.strategies:
            self._add_tasks([name])
        return self.peek(name)

    def explain_missing(self, name: str) -> str:
        """Return the error message for a job that is none of the app's tasks."""
        return (
            f"This celery worker has no task named {name!r}. If that is a @job, give it a queue "
            "that only pgjobs_worker serves."
        )
