"""Do for Celery what its own worker does when it starts and stops, and in each child process."""

from __future__ import annotations

import logging
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from time import monotonic
from types import FrameType
from typing import Any, Final

from celery import signals
from celery.exceptions import SoftTimeLimitExceeded

from ...definitions.pools import PROCESSES, THREADS
from ...definitions.registry import Registry
from ...exceptions import ProcessDied
from ...handler.context import encrypts_values, running_job, set_running_job
from ...sentry import protect_process
from ...states import SETTLE_QUEUE
from ...store.finish.finishing import AttemptOutcome
from ...worker.attempts import Attempt
from ...worker.extensions import LimitTime, installed
from ...worker.options import WorkerOptions
from ...worker.process_changes import register_undo
from ...worker.run.connections.cleanup import close_connections
from ...worker.run.execution import decode
from .. import internals
from ..connections import start_keeping_connections
from ..crashes import report_crash
from ..moving.checks import list_worker_problems, log_problems
from .definitions import choose_pool, register
from .delivery import HOSTNAME, Delivery, process
from .logs import set_up_logging

logger: Final = logging.getLogger("django_pgjobs.worker")


def install(app: Any, registry: Registry) -> None:
    """Register an app's tasks, and have the registry's workers prepare for them."""
    register(app, registry, list(app.tasks))
    installed[registry] = CeleryExtension(app)


@dataclass(eq=False)
class WorkerStandIn:
    """The sender of Celery's worker signals, with the attributes that receivers commonly read."""

    app: Any
    concurrency: int | None = None
    hostname: str = HOSTNAME
    pool_cls: str = "pgjobs"

    @property
    def controller(self) -> WorkerStandIn:
        """The worker, as a consumer refers to it."""
        return self


class CeleryExtension:
    """Sends Celery's worker signals, and applies its worker settings. See ``WorkerExtension``."""

    connections_per_child = 1

    def __init__(self, app: Any) -> None:
        self._app = app
        self._worker = WorkerStandIn(app)

    def adapt(self, options: WorkerOptions) -> WorkerOptions:
        """Add the queue of settling.py, and use Celery's settings where ours are unset."""
        internals.WORKER.require()
        conf = self._app.conf
        our_settings = options.settings
        if options.queues:
            options = replace(options, queues={SETTLE_QUEUE: 1, **options.queues})
        in_processes = choose_pool(self._app) == PROCESSES
        concurrency = 1 if conf.worker_pool == "solo" else _positive_int(conf.worker_concurrency)
        if concurrency and not in_processes and options.is_concurrency_default:
            options = self._with_thread_concurrency(options, concurrency)
        processes = concurrency if in_processes else None
        max_jobs = _positive_int(conf.worker_max_tasks_per_child)
        kilobytes = _positive_int(conf.worker_max_memory_per_child)
        max_bytes = kilobytes * 1024 if kilobytes else None
        settings = replace(
            our_settings,
            process_concurrency=our_settings.process_concurrency or processes,
            process_max_jobs=our_settings.process_max_jobs or max_jobs,
            process_max_memory_bytes=our_settings.process_max_memory_bytes or max_bytes,
        )
        return replace(options, settings=settings)

    def _with_thread_concurrency(self, options: WorkerOptions, concurrency: int) -> WorkerOptions:
        """Return the options with Celery's ``concurrency`` as the number of our threads."""
        # A number that was meant for greenlets may be far too many threads. So unless it was meant
        # for threads, don't exceed our default.
        is_meant_for_threads = "thread" in str(self._app.conf.worker_pool)
        max_threads = concurrency if is_meant_for_threads else options.concurrency
        if concurrency <= max_threads:
            options = replace(options, chosen_pools=[*options.chosen_pools, THREADS])
        return replace(
            options, concurrency=min(concurrency, max_threads), is_concurrency_default=False
        )

    def worker_starting(self, options: WorkerOptions) -> None:
        """Warn of what only Celery's worker can do, and send the signals of a starting worker."""
        pool = choose_pool(self._app)
        size = options.sizes[pool]
        self._worker.concurrency = size
        # Without --queues, the worker leaves Celery's queues to celery worker.
        if options.queues is not None:
            logger.info(
                "Celery tasks run in %s: concurrency=%s (set with %s)",
                pool,
                size,
                "--process-concurrency" if pool == PROCESSES else "--concurrency",
            )
        log_problems(list_worker_problems(self._app))
        self._start()
        signals.celeryd_after_setup.send(HOSTNAME, instance=self._worker, conf=self._app.conf)
        close_connections()

    def worker_ready(self) -> None:
        """Send ``worker_ready``."""
        signals.worker_ready.send(self._worker)
        close_connections()

    def worker_stopping(self) -> None:
        """Send ``worker_shutting_down``."""
        signals.worker_shutting_down.send(HOSTNAME, sig="SIGTERM", how="Warm", exitcode=0)

    def worker_stopped(self) -> None:
        """Send ``worker_shutdown``."""
        self._app.loader.shutdown_worker()
        signals.worker_shutdown.send(self._worker)
        close_connections()

    def child_starting(self, limit_time: LimitTime) -> None:
        """Prepare a child for tasks. It inherits nothing from ``worker_starting``."""
        self._start()
        internals.forbid_waiting()
        start_keeping_connections()
        process.time_limits = _TimeLimits(limit_time).enforce
        self._app.loader.init_worker_process()
        signals.worker_process_init.send(HOSTNAME)

    def child_stopping(self) -> None:
        """Send ``worker_process_shutdown``."""
        signals.worker_process_shutdown.send(HOSTNAME, pid=os.getpid(), exitcode=0)

    def child_died(self, attempt: Attempt, death: ProcessDied) -> AttemptOutcome | None:
        """Return the job's outcome if Celery retries the task or finds its success. Never raises.

        An ordinary crash is left to the job, which runs again with ``acks_late``, and is otherwise
        reported by settling.py. But that comes too late for a task whose job must not die.
        """
        context = attempt.context
        definition = attempt.definition
        task = self._app.tasks.get(context.name)
        if task is None or definition is None or not definition.lifecycle.is_external:
            return None
        # Errbacks inherit the job's tenant.
        set_running_job(context)
        try:
            decode(definition, attempt)
            if encrypts_values(context):
                protect_process()
            delivery = Delivery(task, context, context.queue, **context.arguments)
            request = delivery.request
            if internals.may_survive_crash(request):
                report = partial(internals.announce_lost, request, str(death))
                return report_crash(attempt, delivery, request, death, report)
        except Exception:
            logger.exception("Celery could not handle a task's crash: id=%s", context.id)
        finally:
            set_running_job(None)
            close_connections()
        return None

    def _start(self) -> None:
        """Make this process act as a Celery worker, and send the signals of its initialization."""
        app = self._app
        internals.become_worker(app, HOSTNAME)
        register_undo(internals.stop_being_worker, app)
        app.loader.init_worker()
        signals.celeryd_init.send(HOSTNAME, instance=self._worker, conf=app.conf, options={})
        signals.worker_init.send(self._worker)
        set_up_logging(app)
        internals.disable_connection_fixup(app)
        # Tracers are built on first use, after the receivers above have set up Sentry or logging.
        process.tracers = {}
        process.consumer = self._worker


def _positive_int(value: Any) -> int | None:
    """Return a setting as a positive integer, or None if it is unset or a word like "auto"."""
    if not str(value).isdecimal():
        return None
    return int(value) or None


class _TimeLimits:
    """Enforces a task's time limits in a child process, even if the task holds the GIL.

    ``limit_time`` passes the limits to the parent process, which sends SIGUSR1 at the soft limit.
    """

    def __init__(self, limit_time: LimitTime) -> None:
        self._limit_time = limit_time
        self._soft_limit_at = inf
        signal.signal(signal.SIGUSR1, self._on_signal)

    @contextmanager
    def enforce(self, soft: float | None, hard: float | None) -> Iterator[None]:
        """Raise SoftTimeLimitExceeded in the block after ``soft`` seconds; die after ``hard``."""
        try:
            if soft or hard:
                self._soft_limit_at = monotonic() + float(soft) if soft else inf
                self._limit_time(soft and float(soft), hard and float(hard))
            yield
        finally:
            self._soft_limit_at = inf

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        # The signal for a task that has just returned must not hit the next one.
        if monotonic() >= self._soft_limit_at:
            self._soft_limit_at = inf
            if (context := running_job()) is not None:
                context._is_cut_short = True
            raise SoftTimeLimitExceeded
