"""Worker process: run one worker until a signal stops it, or several under a supervisor.

A supervisor gives each worker a *lifeline*: a pipe that reaches EOF when the worker should stop,
or when the supervisor has died. ``options.served`` has the settings of each shard that the worker
serves. ``start_alerts`` starts the threads that send alerts. It is also called if the database
can't be reached at startup, so that the outage is reported.
"""

from __future__ import annotations

import dataclasses
import gc
import json
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from enum import StrEnum, auto
from math import inf
from threading import Thread
from typing import Final

import psycopg
from django.core.management.base import CommandError
from django.db import connections

from ..conf import PgJobsSettings, get_settings
from ..definitions.registry import registry
from ..maintenance.maintainer import Maintainer
from ..maintenance.stand_in import StandIn
from ..monitoring.alerts.watcher import alerts_on_demand, create_watchers
from ..monitoring.database.schema import first_line
from ..store.execute import read_statements
from ..utils.terminal import log_to_stderr
from ..worker.finish.success_lines import limit_success_lines
from ..worker.launch import ChildProcess, start_process
from ..worker.monkey_patches import explain_broken_threads
from ..worker.options import WorkerOptions
from ..worker.preload.messages import Descriptor
from ..worker.process_changes import register_undo, tracking_logger_changes
from ..worker.run.connections.cleanup import QueryMonitor
from ..worker.run.log_capture import LogCapture
from ..worker.startup import flush_each_line
from ..worker.startup_checks import StartupChecks
from ..worker.supervisor import Supervisor
from ..worker.watchdog import VitalThread
from ..worker.worker import ExitReason, Worker
from .autoreload import Reloader
from .liveness import run_maintenance
from .preflight import wait_for_schemas
from .stop_signals import Exit, handle_stop_signals, run_in_thread

logger = logging.getLogger("django_pgjobs.maintenance")

#: Extra time after the shutdown timeout for a worker to record its last outcomes.
SHUTDOWN_MARGIN: Final = timedelta(seconds=15)

#: The longest that a drain takes while the database is unresponsive, with all waits added up.
LONGEST_DRAIN: Final = timedelta(seconds=30)

#: How long maintenance in a worker process gets to finish its current step. If that isn't enough,
#: its leadership simply expires.
MAINTENANCE_STOP_TIMEOUT: Final = timedelta(seconds=2)


class MaintenanceMode(StrEnum):
    """Whether a worker's process runs maintenance."""

    #: As ``pgjobs_maintain`` does.
    DEDICATED = auto()
    #: Only while no dedicated maintenance does: see maintenance/stand_in.py.
    STAND_IN = auto()
    OFF = auto()

    @property
    def may_lead(self) -> bool:
        """Whether the process competes to be the leader."""
        return self is not MaintenanceMode.OFF


class Stopper:
    """Stops a worker on a signal, or when its supervisor exits."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self.is_stopped = False

    def handle_signals(self) -> None:
        """Drain on the first stop signal, and exit on a later one."""
        handle_stop_signals(lambda number: self._stop())

    def watch_lifeline(self, descriptor: int) -> None:
        """Drain when ``descriptor`` reaches EOF."""
        os.set_inheritable(descriptor, False)
        Thread(
            target=self._wait_for_end, args=[descriptor], name="pgjobs-lifeline", daemon=True
        ).start()

    def _wait_for_end(self, descriptor: int) -> None:
        os.read(descriptor, 1)
        self._stop()

    def _stop(self) -> None:
        self.is_stopped = True
        self._worker.stop()


def run_worker(
    options: WorkerOptions,
    *,
    maintenance: MaintenanceMode,
    reloads: bool = False,
    lifeline: int | None = None,
    label: str = "",
    owns_process: bool = True,
) -> Exit:
    """Run a worker until it stops.

    Args:
        maintenance: whether to run maintenance in this process too.
        reloads: drain and restart when the code changes.
        lifeline: a file descriptor that reaches EOF when the worker should stop.
        label: a prefix for each log line on the terminal.
        owns_process: the process exits when the worker has stopped.

    Raises:
        CommandError: the tables are missing or outdated.
    """
    is_dedicated = maintenance is MaintenanceMode.DEDICATED
    if not QueryMonitor.is_started:
        monitor = QueryMonitor(comments=options.settings.comment_queries)
        monitor.start()
        register_undo(monitor.stop)
    # Import the job modules before checking that threads work, because one of them may apply
    # monkey patches that break them.
    registry.discover()
    _require_threads()
    worker = Worker(options, registry)
    flush_each_line()
    stopper = Stopper(worker)
    stopper.handle_signals()
    if lifeline is not None:
        stopper.watch_lifeline(lifeline)
    _set_up_logging(options, label)
    reloader = Reloader(worker.stop) if reloads else None
    if reloader:
        reloader.start()
    # Limit how long an --until-empty worker waits for the database. A timer such as cron starts
    # these workers, so they would otherwise pile up in an outage.
    timeout = options.settings.lease_duration.total_seconds() if options.until_empty else inf
    with alerts_on_demand(options.served, maintains=maintenance.may_lead) as start_alerts:
        reached = wait_for_schemas(
            options.served,
            is_stopped=lambda: stopper.is_stopped,
            is_worker=True,
            timeout=timeout,
            on_delay=start_alerts,
        )
        if stopper.is_stopped:
            return Exit()
        # Only a development worker may write the declared schedules to the database. One that a
        # supervisor or a timer has started is in production, whatever DEBUG says.
        is_started_by_hand = lifeline is None and not options.until_empty
        checks = StartupChecks(
            worker_id=worker.worker_id,
            options=options,
            maintains=is_dedicated,
            stands_in=maintenance is MaintenanceMode.STAND_IN,
            sends_alerts=bool(create_watchers(reached)),
            may_sync=reloads or (is_dedicated and is_started_by_hand),
        )
        checks.run(reached)
        # Run maintenance once before an --until-empty worker starts. It may exit before the
        # maintenance thread's reaper has waited out its grace period.
        maintenance_succeeded = True
        if is_dedicated and options.until_empty:
            maintenance_succeeded = _maintain_once(reached, stopper)
        if owns_process:
            # Everything loaded so far lives until exit, so the garbage collector needn't scan it.
            gc.freeze()
        with maintenance_threads(options.served, maintenance), checks.checkups():
            start_alerts()
            reason = run_in_thread(
                worker.run,
                # The wait for the database has a longer limit of its own.
                is_stopping=lambda: worker.is_stopping and not worker.is_waiting_for_database,
                stop_timeout=options.settings.shutdown_timeout + LONGEST_DRAIN,
            )
    if reloader and reason is ExitReason.ASKED:
        reloader.restart(is_stopped=lambda: stopper.is_stopped)
    # The worker's exit code comes first. Otherwise report a maintenance error that would recur.
    maintenance_code = 0 if maintenance_succeeded else 1
    return Exit(
        code=reason.value or maintenance_code,
        has_unfinished_handlers=worker.has_unfinished_handlers,
        needs_restart=reason not in {ExitReason.ASKED, ExitReason.JOBS_DIED},
    )


def _set_up_logging(options: WorkerOptions, label: str) -> None:
    # Track our logger and the root logger, so that ``call_command()`` can restore both afterward.
    with tracking_logger_changes("django_pgjobs"), tracking_logger_changes():
        log_to_stderr(label)
        if not options.prints_every_success:
            limit_success_lines()
        LogCapture.start(options.settings, registry)


def _maintain_once(shards: list[PgJobsSettings], stopper: Stopper) -> bool:
    """Run each maintenance service. Return False after an error that the next run would repeat."""
    errors = []
    for settings in shards:
        failed = Maintainer.from_settings(settings, registry).run_once(lambda: stopper.is_stopped)
        for name, error in failed.items():
            logger.error("The maintenance service %r failed: %s", name, first_line(error))
            errors.append(error)
    return not any(isinstance(error, psycopg.ProgrammingError) for error in errors)


@contextmanager
def maintenance_threads(
    shards: list[PgJobsSettings], mode: MaintenanceMode = MaintenanceMode.DEDICATED
) -> Iterator[None]:
    """Run maintenance for each database in a thread, and resign leadership at the end."""
    if not mode.may_lead:
        yield
        return
    kind = StandIn if mode is MaintenanceMode.STAND_IN else Maintainer
    maintainers = [kind.from_settings(settings, registry) for settings in shards]
    threads = [
        VitalThread(run_maintenance, name="pgjobs-maintenance", args=args)
        for args in zip(maintainers, shards, strict=True)
    ]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        for maintainer in maintainers:
            maintainer.stop()
        for thread in threads:
            thread.join(MAINTENANCE_STOP_TIMEOUT.total_seconds())


def supervise(count: int, options: WorkerOptions, *, maintenance: MaintenanceMode) -> Exit:
    """Run ``count`` workers in separate processes, until they have stopped.

    ``maintenance`` applies to the first worker. The others run none.

    Raises:
        CommandError: the tables are missing or outdated.
    """
    _require_threads()
    options_json = _encode_options(options)

    def start(number: int, lifeline: int) -> ChildProcess:
        return start_process(
            f"{__package__}.supervised:run_supervised",
            number,
            Descriptor(lifeline),
            (maintenance if number == 1 else MaintenanceMode.OFF).value,
            options_json,
            label=f"pgjobs worker {number} of {count}",
            is_worker=True,
        )

    supervisor = Supervisor(
        count,
        start=start,
        stop_timeout=options.settings.shutdown_timeout + SHUTDOWN_MARGIN,
        # If no worker can start, only this process is left to send an alert.
        on_failures=lambda: start_alerts(),  # noqa: PLW0108 - it is defined below
    )
    # Read the SQL files now, because a deploy may delete them before the first alert.
    read_statements()
    received_signals: list[int] = []

    def stop(number: int) -> None:
        received_signals.append(number)
        supervisor.stop(number)

    handle_stop_signals(stop, force=stop)
    with tracking_logger_changes("django_pgjobs"):
        log_to_stderr()
    with alerts_on_demand(options.served, maintains=maintenance.may_lead) as start_alerts:
        wait_for_schemas(
            options.served,
            is_stopped=lambda: bool(received_signals),
            on_delay=start_alerts,
            is_worker=True,
        )
        for connection in connections.all(initialized_only=True):
            if not connection.in_atomic_block:
                connection.close()
        if received_signals:
            return Exit()
        exit_code = run_in_thread(
            supervisor.run,
            is_stopping=lambda: bool(received_signals),
            # The supervisor kills the workers before this timeout.
            stop_timeout=options.settings.shutdown_timeout + 2 * SHUTDOWN_MARGIN,
        )
        return Exit(exit_code)


def _require_threads() -> None:
    if problem := explain_broken_threads():
        raise CommandError(problem)


def _encode_options(options: WorkerOptions) -> str:
    names = [field.name for field in dataclasses.fields(options) if field.name != "settings"]
    return json.dumps({name: getattr(options, name) for name in names})


def decode_options(text: str) -> WorkerOptions:
    """Decode the options that ``supervise`` has encoded."""
    return WorkerOptions(settings=get_settings(), **json.loads(text))
