"""The step of Celery's consumer that starts and stops our worker, maintenance and alerts.

A *bootstep* is a component that Celery's worker starts and stops, and ``parent`` is its consumer.
Our worker runs in threads of Celery's main process, where it claims jobs and renews their leases.
A ``handover`` is a claimed job whose message Celery has received. ``worker.served`` has the
settings of each shard that the worker serves.
"""

from __future__ import annotations

import sys
import threading
from contextlib import ExitStack
from functools import partial
from typing import Any

from celery import bootsteps, signals
from django.db.backends.signals import connection_created

from ...adapters.django_tests import is_test_run
from ...conf import PgJobsSettings, get_settings
from ...management.preflight import wait_for_schemas
from ...management.worker_process import maintenance_threads
from ...monitoring.alerts.watcher import alert_threads, create_watchers
from ...sentry import protect_process
from ...worker.forks import isolate_forks
from ...worker.monkey_patches import adapt_to_patches
from ...worker.process_hooks import start_hooks
from ...worker.run.connections.keepalives import keep_alive
from ...worker.startup_checks import StartupChecks
from ...worker.worker import ExitReason
from .. import internals
from ..broker.options import TransportOptions
from ..loading import SCHEME
from ..moving.checks import list_option_problems, list_task_problems, log_problems
from ..transport import BrokerUnavailable
from .worker import CeleryWorker

internals.allow_gossip(SCHEME)


class Leases(bootsteps.StartStopStep):  # type: ignore[misc]
    """Holds the leases from the consumer's first start until Celery's pool has stopped."""

    requires = ("celery.worker.consumer.connection:Connection",)

    _worker: CeleryWorker
    _running: ExitStack | None = None

    def include_if(self, parent: Any) -> bool:
        """Return whether the consumer reads from our transport."""
        return bool(parent.conninfo.transport.driver_type == SCHEME)

    def create(self, parent: Any) -> None:
        """Create our worker, which replaces ``apply_async`` of Celery's pool.

        That must happen before Celery's task strategies store references to the pool's methods.
        """
        # Raise if this version of Celery lacks a private API that we use.
        internals.WORKER.require()
        # Adapt to gevent or eventlet now, because Celery's other steps may wait for the database
        # before this one starts.
        adapt_to_patches()
        self._worker = CeleryWorker(parent)
        _defer_kills(parent.pool)
        # Added here, and not to the transport's connection_errors, for which kombu would retry a
        # send in a broken transaction.
        parent.connection_errors += (BrokerUnavailable,)
        # Start the on_process_start hooks in each child, without waiting for them: Celery kills a
        # child that takes four seconds to start.
        signals.worker_process_init.connect(start_hooks)
        # Send TCP keepalives sooner on each new connection. Forked children inherit this receiver.
        connection_created.connect(keep_alive)
        if get_settings().encrypt:
            # Scrub arguments from Sentry events in every process from the start. Normally a
            # child's first encrypted job turns that on, but Broadcast tasks and custom strategies
            # reach a child without a job.
            protect_process()
            signals.worker_process_init.connect(lambda **_: protect_process(), weak=False)

    def start(self, parent: Any) -> None:
        """Connect the worker to the consumer, which starts again after a connection error."""
        transport = parent.connection.transport
        pool = self._worker.pool
        transport.worker = self._worker
        pool.wake = transport.wake
        # After a connection error, Celery has dropped the messages that it hadn't started.
        pool.requeue(
            lambda handover: handover.request is not None and handover.request.time_start is None
        )
        available_shards = wait_for_schemas(
            self._worker.served, is_stopped=internals.is_worker_stopping, is_worker=True
        )
        if self._running is None:
            # On the first start, patch the prefork pool, so that it neither loses a task's outcome
            # at a shutdown, nor resends a task whose child has died.
            internals.keep_sent_tasks(parent.pool)
            internals.prevent_resending(parent.pool)
            internals.read_results_promptly(parent.pool)
            self._running = ExitStack()
            self._start_threads(parent.app, available_shards, self._running)

    def stop(self, parent: Any) -> None:
        """Requeue the jobs that won't start, without waiting for the running ones."""
        self._worker.pool.requeue(
            # A custom strategy, as in celery-batches, may still run the messages that it holds.
            lambda handover: not (handover.started_at or handover.has_custom_strategy)
        )

    def shutdown(self, parent: Any) -> None:
        """Requeue the jobs that are left, and record the last outcomes."""
        self._worker.pool.requeue(lambda handover: True)
        if self._running is not None:
            self._running.close()

    def _start_threads(
        self, app: Any, available_shards: list[PgJobsSettings], running: ExitStack
    ) -> None:
        """Run the startup checks, and start alerts, maintenance and our worker.

        ``available_shards`` have answered. Closing ``running`` stops all the threads.
        """
        worker = self._worker
        # Celery forks whenever it replaces a child.
        isolate_forks()
        if not is_test_run():
            # Celery runs the system checks, but doesn't show their warnings.
            log_problems(list_option_problems(app) + list_task_problems())
            worker.warn_of_unserved_queues()
            checks = StartupChecks(
                worker_id=worker.worker_id,
                options=worker.options,
                maintains=TransportOptions.parse(app.conf.broker_transport_options).maintain,
                sends_alerts=bool(create_watchers(available_shards)),
                celery_tasks=worker.tasks,
                celery_connections=worker.extra_connections,
            )
            checks.run([] if internals.is_worker_stopping() else available_shards)
            # Keep checking, in the background, what can only be judged over time.
            running.enter_context(checks.checkups())
            running.enter_context(alert_threads(worker.served, maintains=checks.maintains))
            if checks.maintains:
                running.enter_context(maintenance_threads(worker.served))
        worker.announce()
        thread = threading.Thread(target=self._run, name="pgjobs-worker", daemon=True)
        thread.start()
        running.callback(thread.join)
        running.callback(worker.stop)

    def _run(self) -> None:
        """Run our worker. If it stops without being asked to, shut down Celery's worker too."""
        reason = ExitReason.FAILED
        try:
            reason = self._worker.run()
        finally:
            if reason is not ExitReason.ASKED:
                internals.terminate_worker(reason.value)
                self._worker.pool.wake()


def _defer_kills(pool: Any) -> None:
    """Make the eventlet pool kill tasks in the background, like the other pools.

    If it waits for the task's end, Celery hasn't yet noted why it has killed the task, and the
    kill is reported as a crash.
    """
    eventlet = sys.modules.get("celery.concurrency.eventlet")
    if eventlet and isinstance(pool, eventlet.TaskPool):
        pool.terminate_job = partial(pool.spawn_n, pool.terminate_job)
