"""The maintenance loop: elect a leader, and run each service at its interval in that process.

A *service* is one maintenance task, such as the reaper. A *step* is one call of its ``run_once``,
which handles one batch of rows, and a *pass* runs each service that is due. The *work probe* is
one query per second that tells which services have work. The others sleep: see work_probe.py.

Leader election
---------------

Any number of processes may run maintenance on a database. One is the leader and runs the
services; the others stand by. Leadership is a lease: a row of ``maintenance_leader`` with the
leader's id and an expiry time. Unlike a session-level advisory lock, a row also works behind
PgBouncer in transaction mode. Only the server's clock decides whether it has expired.

One upsert, ``take_leadership``, both elects and renews. It succeeds if the row is missing, has
expired or already belongs to the caller, and sets the expiry one ``TERM`` (15 seconds) ahead. The
leader repeats it every 3 seconds, between two passes over the services, and a standby every 1 to
2 seconds.

- Graceful shutdown: the leader deletes the row, and a standby takes over within 2 seconds.
- Crash: the row remains until it expires, so a standby takes over within 17 seconds. Workers keep
  running jobs meanwhile. Cron schedules and the recovery of expired leases are delayed.
- Pause (a suspended VM, or a pass that outlasts the term): a standby takes over. The old leader
  notices only at its next renewal, and first completes its pass alongside the new leader.
- Network partition: the services work through the database, so a leader that cannot reach it can
  do nothing. It steps down at the first connection error and retries as a candidate, with
  backoff. It leads again only if no standby holds the lease by then.
- Database crash or failover: the table is unlogged and comes back empty. The first candidate wins.
- Clock jump: after a jump forward, the row expires. After a jump back, its expiry is more than two
  terms ahead, which makes it invalid.
- Another session locks the row: each process that times out on the lock acts as a leader, so that
  one forgotten transaction cannot stop maintenance.

A plain worker competes only while no such process leads: see stand_in.py.

So there can be two leaders at once, and their writes are not fenced. The election only avoids
duplicate work, and no service may rely on it: see docs/internals/architecture.md.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from datetime import timedelta
from random import Random, SystemRandom
from time import monotonic
from typing import Any, ClassVar, Final, Self

import psycopg
from psycopg import errors

from .. import signals
from ..conf import PgJobsSettings, first_shard
from ..definitions.registry import Registry
from ..definitions.schedules.slots import Defaults
from ..outcomes import ERRORS_AND_OUTCOMES
from ..shards import on_shard
from ..store.connections.lending import borrow_instead_of
from ..store.connections.outage_log import Outage, describe
from ..store.connections.outages import is_transient, is_unavailable
from ..store.connections.sessions import (
    RESPONSE_FACTOR,
    EnvironmentSession,
    Session,
    SessionOptions,
    new_process_id,
)
from ..store.execute import read_statements
from ..store.maintenance.upkeep import resign_leadership, take_leadership
from .bloat.epochs import EpochKeeper
from .bloat.reindexer import STATEMENT_TIMEOUT, Reindexer
from .bulk_actions import BulkActionRunner
from .celery_results import ResultPruner
from .children import ChildSweeper
from .cron.overdue_schedules import ScheduleWatch
from .cron.scheduler import Scheduler, SlotPruner
from .files import FileSweeper
from .inspector import Inspector
from .partitions import HistoryPruner, IdRangeKeeper, Partitioner
from .presence import PresenceKeeper
from .quotas import BacklogCounter, QuotaKeeper
from .reaper import Reaper
from .sequences import SequenceKeeper
from .service import MaintenanceService, Report
from .stager import Expirer, Stager
from .stand_in_week import WeekRestarter
from .statistics import MinutePruner, PendingSampler, StatisticsKeeper
from .unblocking.breakers import BreakerKeeper
from .unblocking.gate_changes import GateWatcher
from .unblocking.gates import GateKeeper, GatePruner
from .unblocking.pauses import PauseKeeper
from .unblocking.steps import Resumer, WaitSweeper
from .work_probe import TICK, WorkProbe

logger = logging.getLogger("django_pgjobs.maintenance")

#: Leadership expires if the leader has not renewed it for this long.
TERM: Final = timedelta(seconds=15)

#: Maximum number of rows in one step.
BATCH: Final = 1_000

#: Maximum number of consecutive steps of one service, so that it cannot starve the others.
_MAX_STEPS: Final = 100

#: Seconds between attempts to become the leader (before jitter), and the first delay on an error.
_RETRY: Final = 1.0

#: Maximum delay after consecutive errors, in seconds.
_LONGEST_RETRY: Final = 5.0

#: Maximum delay after consecutive errors of one service, in seconds. It is longer, because each
#: try for a table lock makes workers wait, and a backup holds its locks for hours.
_LONGEST_SERVICE_RETRY: Final = 15.0


class Maintainer:
    """Runs every service that has work at its interval, while this process is the leader.

    An error aborts the current step, never the loop. After an outage or a lock timeout, the
    service runs again within seconds, however long its interval is.

    Args:
        session: the leader's connection. A standby in a worker's process borrows one instead.
        services: the services, in the order in which they run.
        random: the source of jitter; tests pass a seeded one.
        batch_size: the maximum number of rows in one step.
    """

    #: The row of ``maintenance_leader`` that it competes for, and what the log calls it.
    lease_name: ClassVar[str] = "maintenance"
    log_name: ClassVar[str] = "maintenance"

    def __init__(
        self,
        session: Session,
        services: Sequence[MaintenanceService],
        *,
        random: Random | None = None,
        batch_size: int = BATCH,
    ) -> None:
        self._session = session
        self._services = services
        self._random = random or SystemRandom()
        self._batch_size = batch_size
        self._leader_id = new_process_id()
        self._stopping = threading.Event()
        self._is_leader = False
        #: Whether it has lost the last election. Before the first one, it is neither.
        self._is_standby = False
        self._renew_at = 0.0
        self._probe_at = 0.0
        self._work_probe = WorkProbe()
        #: By service name: when its interval ends, and how often in a row it has failed.
        self._due: dict[str, float] = {}
        self._failures: Counter[str] = Counter()
        #: Grows with each pass of the loop and each step, so that a watchdog can detect a stall.
        self.progress = 0

    @classmethod
    def from_settings(cls, settings: PgJobsSettings, registry: Registry) -> Self:
        """Return a maintainer with every service, configured from the project's settings."""
        return cls(new_session(settings), [*list_services(settings, registry), WeekRestarter()])

    def stop(self) -> None:
        """Make ``run`` return after the current step.

        Safe to call from a signal handler, provided that ``run`` is in a different thread.
        """
        self._stopping.set()

    @property
    def is_stopping(self) -> bool:
        """Whether ``stop`` has been called."""
        return self._stopping.is_set()

    def run(self) -> None:
        """Run the services until ``stop`` is called."""
        logger.info("%s started: process=%s", self.log_name, self._leader_id)
        outage = Outage(f"Maintenance of {self._session.alias!r} failed, will retry", logger)
        while not self._stopping.is_set():
            self.progress += 1
            try:
                pause = self._run_pass()
                outage.end()
            except psycopg.Error as error:
                self._session.note_error(error)
                self._is_leader = False
                pause = _backoff(outage.note(error), _LONGEST_RETRY)
            self._stopping.wait(pause)
        self._resign()
        logger.info("%s stopped: process=%s", self.log_name, self._leader_id)

    def run_once(self, is_stopped: Callable[[], bool] = lambda: False) -> dict[str, psycopg.Error]:
        """Run every service once, until it has no more work, whether or not this is the leader.

        If the reaper gives expired leases a grace period, this waits for its end, or until
        ``is_stopped``. Otherwise the next process would only start another grace period, and the
        jobs would never be recovered. It also waits for a sweep of the argument files.

        Returns:
            The errors by service name. A service that fails does not stop the others.
        """
        failed: dict[str, psycopg.Error] = {}
        if waiting := self._run_each(self._services, failed):
            logger.info("Waiting for the %s", " and the ".join(one.name for one in waiting))
            while waiting and not is_stopped() and not self._stopping.wait(_RETRY):
                waiting = self._run_each(waiting, failed)
            # Make the recovered jobs pending, and unblock those behind them.
            self._run_each(self._services, failed)
        self._session.close()
        return failed

    def _run_each(
        self, services: Sequence[MaintenanceService], failed: dict[str, psycopg.Error]
    ) -> list[MaintenanceService]:
        """Run the services, and add their errors to ``failed``. Return those that are waiting."""
        waiting = []
        for service in services:
            try:
                if self._run_service(service).is_waiting:
                    waiting.append(service)
            except psycopg.Error as error:
                self._session.note_error(error)
                failed[service.name] = error
        return waiting

    def _run_pass(self) -> float:
        """Hold the election and, as the leader, make a pass. Return the seconds to sleep."""
        retry_at = monotonic() + _RETRY * (1 + self._random.random())
        leads = self._hold_election()
        self._is_standby = not leads
        if leads != self._is_leader:
            self._is_leader = leads
            # Start a new probe, which wakes every service. A crash of the server or of another
            # leader may have lost the records that tell the probe about some work.
            self._work_probe = WorkProbe()
            logger.info(
                "%s %s: process=%s",
                self.log_name,
                "became leader" if leads else "is on standby",
                self._leader_id,
            )
        if not leads:
            return max(0.0, retry_at - monotonic())
        if monotonic() >= self._probe_at:
            self._probe_for_work()
        # Failing services go last. An outage ends the pass, but it may hit only one service, as a
        # full disk can, and the others should still get to run.
        for service in sorted(self._services, key=lambda service: self._failures[service.name]):
            if (
                monotonic() >= self._find_next_run_time(service.name)
                and not self._stopping.is_set()
            ):
                self._run_and_reschedule(service)
        next_runs = [self._find_next_run_time(name) for name in self._due]
        wake_at = min([*next_runs, self._probe_at, monotonic() + _RETRY])
        return max(0.0, wake_at - monotonic())

    def _probe_for_work(self) -> None:
        """Ask the database which services have work. If that fails, none of them sleeps."""
        self._probe_at = monotonic() + TICK
        try:
            self._work_probe.look(self._session.connection)
        except psycopg.Error as error:
            self._probe_at = monotonic() + _LONGEST_RETRY
            if is_unavailable(error):
                raise
            # One locked table must not stop the services that don't use it.
            self._session.note_error(error)
            logger.warning("Cannot look for work, so all services will run: %s", describe(error))

    def _find_next_run_time(self, name: str) -> float:
        """Return when a service runs next: after its interval, or later if it is asleep."""
        if name not in self._due:
            return 0.0
        return max(self._due[name], self._work_probe.sleeps_until(name))

    def _hold_election(self) -> bool:
        """Acquire or renew leadership; return whether this process is the leader."""
        if self._is_leader and monotonic() < self._renew_at:
            return True
        self._renew_at = monotonic() + TERM.total_seconds() / 5
        session = self._session
        # A standby borrows its worker's connection, but only after it has lost an election. A
        # leader needs its own, and must let its lease expire if it can't open one.
        connection_context = (
            borrow_instead_of(session) if self._is_standby else nullcontext(session.connection)
        )
        try:
            with connection_context as connection:
                return self._take_lease(connection)
        except errors.LockNotAvailable:
            # Another session has locked the row. Several leaders are better than none.
            return True

    def _take_lease(self, connection: psycopg.Connection[Any]) -> bool:
        return take_leadership(
            connection, name=self.lease_name, leader_id=self._leader_id, term=TERM
        )

    def _run_and_reschedule(self, service: MaintenanceService) -> None:
        """Run a service, and decide when it runs next. Log its errors, but raise an outage."""
        # Schedule the next run first, so that an error cannot prevent it.
        jitter = 0.9 + 0.2 * self._random.random()
        self._due[service.name] = monotonic() + service.interval.total_seconds() * jitter
        try:
            report = self._run_service(service)
            self._work_probe.note_run(service.name, report, monotonic())
            if report.is_partial:
                self._due[service.name] = min(self._due[service.name], monotonic() + TICK)
            if report.is_blocked:
                self._retry_soon(service)
            else:
                del self._failures[service.name]
        except ERRORS_AND_OUTCOMES as error:
            self._work_probe.wake(service.name)
            if not (isinstance(error, psycopg.Error) and is_transient(error)):
                logger.exception("The maintenance service %r failed", service.name)
                return
            # Retry early, unless a statement has timed out in a service that was already failing.
            # Repeating a statement that is too slow would keep the other services waiting.
            has_timed_out = isinstance(error, errors.QueryCanceled)
            if not (has_timed_out and self._failures[service.name]):
                self._retry_soon(service)
            if is_unavailable(error):
                raise
            self._session.note_error(error)
            logger.warning(
                "The maintenance service %r failed, will retry: %s",
                service.name,
                describe(error),
            )

    def _retry_soon(self, service: MaintenanceService) -> None:
        """Count a failure, and run the service again after a backoff, if that is sooner."""
        self._failures[service.name] += 1
        pause = _backoff(self._failures[service.name], _LONGEST_SERVICE_RETRY)
        self._due[service.name] = min(self._due[service.name], monotonic() + pause)

    def _run_service(self, service: MaintenanceService) -> Report:
        """Run steps until the service has no more work; return the last report."""
        report = Report()
        for _ in range(_MAX_STEPS):
            self.progress += 1
            # Some services use Django's connection too, and receivers look up the current shard.
            with on_shard(self._session.alias):
                report = service.run_once(self._session.connection, batch_size=self._batch_size)
                if report.touched or report.notes:
                    signals.maintenance_ran.send_robust(
                        type(service), service=service.name, report=report
                    )
            if not report.is_full or self._stopping.is_set():
                break
        return report

    def _resign(self) -> None:
        try:
            if self._is_leader:
                resign_leadership(
                    self._session.connection, name=self.lease_name, leader_id=self._leader_id
                )
        except psycopg.Error as error:
            logger.info("Could not resign leadership, it will expire instead: %s", error)
        self._session.close()


def new_session(settings: PgJobsSettings) -> Session:
    """Return the session of a leader, which refuses a copy of the database."""
    return EnvironmentSession(settings, "pgjobs maintenance")


def list_services(settings: PgJobsSettings, registry: Registry) -> list[MaintenanceService]:
    """Return the services that the settings call for, in the order in which they run."""
    read_statements()
    services: list[MaintenanceService] = [
        # First, because other services enqueue jobs and need unused ids.
        SequenceKeeper(),
        Partitioner(
            days_ahead=settings.partitions_ahead,
            retention=settings.history_retention,
            ddl=settings.maintenance_ddl,
            detaches=settings.detach_partitions,
        ),
        IdRangeKeeper(),
        Reaper(
            lease=settings.lease_duration,
            interval=settings.reaper_interval,
            backoff_base=settings.backoff_base,
            backoff_cap=settings.backoff_cap,
            has_shards=bool(settings.shards),
        ),
        # Before the stager, which wakes workers for the jobs of the resumed queues.
        PauseKeeper(listen=settings.listen),
        Stager(listen=settings.listen),
        Resumer(listen=settings.listen),
        WaitSweeper(listen=settings.listen),
        # Before the scheduler, to report what became overdue while maintenance was down.
        ScheduleWatch(),
        BreakerKeeper(listen=settings.listen),
        GateWatcher(listen=settings.listen),
        GateKeeper(listen=settings.listen),
        Scheduler(
            registry=registry,
            defaults=Defaults(
                queue=settings.default_queue, max_attempts=settings.default_max_attempts
            ),
            listen=settings.listen,
        ),
        SlotPruner(retention=settings.history_retention),
        HistoryPruner(
            queue_retention=settings.queue_retention or {},
            job_retention=settings.job_retention or {},
            success_retention=settings.success_retention or {},
        ),
        BulkActionRunner(),
        Expirer(),
        ChildSweeper(),
        GatePruner(),
        MinutePruner(),
        ResultPruner(),
        StatisticsKeeper(),
        PendingSampler(unresponsive_after=settings.unresponsive_after),
        Inspector(),
        EpochKeeper(),
        PresenceKeeper(lease=settings.lease_duration),
    ]
    if settings.quotas:
        services += [QuotaKeeper(), BacklogCounter()]
    # Don't reindex behind a transaction pooler, which would pass the session and its long
    # timeout to other clients.
    if settings.keeps_state and settings.maintenance_ddl is not False:
        services.append(_new_reindexer(settings))
    # One sweep covers every shard. The jobs in an archived partition still need their files.
    sweeps = settings.payload_storage and settings.database == first_shard()
    if sweeps and settings.history_retention is not None and not settings.detach_partitions:
        services.append(FileSweeper(retention=settings.history_retention))
    return services


def _backoff(failures: int, longest: float) -> float:
    return min(_RETRY * 2.0 ** min(failures - 1, 10), longest)


def _new_reindexer(settings: PgJobsSettings) -> Reindexer:
    options = SessionOptions(
        statement_timeout=STATEMENT_TIMEOUT, response_timeout=STATEMENT_TIMEOUT * RESPONSE_FACTOR
    )
    return Reindexer(session=Session(settings.database, "pgjobs reindex", options))
