"""The step of Celery's consumer that starts and stops our worker, maintenance and alerts.

A *bootstep* is a component that Celery's worker starts and stops, and ``parent`` is its consumer.
Our worker runs in threads of Celery's main process, where it claims jobs and renews their leases.
A ``handover`` is a claimed job whose message Celery has received.
"""

from __future__ import annotations

import sys
import threading
from contextlib import ExitStack
from functools import partial
from typing import Any

from celery import bootsteps, signals
from django.db.backends.signals import connection_created

from ...alerts.watcher import alert_threads, create_watchers
from ...conf import PgJobsSettings, get_settings
from ...management.preflight import wait_for_schemas
from ...management.worker_process import maintenance_threads
from ...producer.guards.mistakes import is_test_run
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
        """Create the worker before Celery's strategies take hold of the pool's methods."""
        internals.WORKER.require()
        # Celery's other steps may wait for the database before this one starts.
        adapt_to_patches()
        self._worker = CeleryWorker(parent)
        _defer_kills(parent.pool)
        # Added here, and not to the transport's connection_errors, for which kombu would retry a
        # send in a broken transaction.
        parent.connection_errors += (BrokerUnavailable,)
        # Start the on_process_start hooks in each child, without waiting for them: Celery kills a
        # child that takes four seconds to start.
        signals.worker_process_init.connect(start_hooks)
        # A forked child inherits the receiver.
        connection_created.connect(keep_alive)
        if get_settings().encrypt:
            # Scrub arguments from error reports in every process from the start. Broadcast tasks
            # and custom strategies reach a child without a job, which would otherwise turn that
            # on.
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
        reached = wait_for_schemas(
            self._worker.served, is_stopped=internals.is_worker_stopping, is_worker=True
        )
        if self._running is None:
            internals.keep_sent_tasks(parent.pool)
            internals.prevent_resending(parent.pool)
            internals.read_results_promptly(parent.pool)
            self._running = ExitStack()
            self._start_threads(parent.app, reached, self._running)

    def stop(self, parent: Any) -> None:
        """Requeue the jobs that won't start, without waiting for the running ones."""
        self._worker.pool.requeue(
            lambda handover: not (handover.started_at or handover.has_custom_strategy)
        )

    def shutdown(self, parent: Any) -> None:
        """Requeue the jobs that are left, and record the last outcomes."""
        self._worker.pool.requeue(lambda handover: True)
        if self._running is not None:
            self._running.close()

    def _start_threads(self, app: Any, reached: list[PgJobsSettings], running: ExitStack) -> None:
        """Run the startup checks, and start alerts, maintenance and our worker.

        ``reached`` are the shards that have answered. Closing ``running`` stops all the threads.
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
                sends_alerts=bool(create_watchers(reached)),
                celery_tasks=worker.tasks,
                celery_connections=worker.extra_connections,
            )
            checks.run([] if internals.is_worker_stopping() else reached)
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
    """Let Celery note why it kills a task before the task ends, or that looks like a crash.

    Only the eventlet pool waits for the end of a task that it kills.
    """
    eventlet = sys.modules.get("celery.concurrency.eventlet")
    if eventlet and isinstance(pool, eventlet.TaskPool):
        pool.terminate_job = partial(pool.spawn_n, pool.terminate_job)
