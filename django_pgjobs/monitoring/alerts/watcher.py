"""The loop that checks a database for problems and sends the alerts.

Every worker and maintenance process runs it, so that a missing maintenance process is reported
too. One of them, the *holder*, has a lease on the row of ``pgjobs_alerts`` and does the checks.
The others try again when the lease expires, and keep no connection in between. An *interval* is
the time between two checks, and the *term* is how long the lease lasts unless it is renewed.

That row stores the *ledger*: the open problems, each under a string *key*, and the undelivered
alerts. An alert is stored before it is sent, in a write that is fenced by the lease, and is
removed once it has been delivered. So it is sent once, or twice if its process dies in between.

An outage of the database can't be stored there. So each process has a second ledger in memory,
``Outages.ledger``, only for the alerts about outages. The watcher delivers from both.

The holder also pings an external monitor, by requesting ``ALERT_HEARTBEAT_URL``. If no channel
(signal, email or webhook) can deliver, it stops doing so, and the monitor raises the alarm
instead. How long an alert has been undelivered is stored too, so a restart doesn't reset that.

A process that is refused new connections, as after a password rotation, checks on a session that
its worker already has. So the alert doesn't depend on which process holds the lease.

A process that may not run a database's jobs neither takes the lease nor pings the monitor. A copy
has the original's problems and undelivered alerts, and may have its recipients too.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import cache, partial
from time import monotonic
from typing import Any, Final, NamedTuple

import psycopg

from ...alerts import Alert
from ...conf import PgJobsSettings, get_shards
from ...definitions.registry import registry
from ...handler.denials import ConnectionFailed, classify_denial
from ...operations.tenant_names import replace_hashed_ids
from ...shards import on_shard
from ...store.connections.lending import borrow_instead_of
from ...store.connections.sessions import Session, SessionOptions, new_process_id
from ...store.copies.environment import is_foreign
from ...store.execute import expecting_no_rows
from ...store.monitoring.alerts import AlertLease, save_alerts, take_alerts
from ...utils.translation import gettext as _
from ..database.schema import first_line
from ..log_relay import relayed_logging
from ..status.causes import summarize_excess
from ..status.denials import explain_denial
from ..status.disruptions import find_write_problem
from ..status.health import READ_AT_MOST, HealthData, read_health_data
from ..status.lateness import MAX_GATES_PER_KIND
from ..status.named_tenants import find_hashed_tenants
from ..status.problems import COUNT_AT_MOST, Kind, Problem, problem_key
from ..tenant_keys import tenant_labels_for_alerts
from .channels import configured_channels, list_problem_channels, request
from .ledger import Ledger
from .outages import Outages
from .senders import Sender, call_in_thread

logger = logging.getLogger("django_pgjobs.alerts")

_INTERVALS_PER_TERM: Final = 2
#: How many intervals a process waits after it has lost the lease.
_PAUSE_AFTER_LOST_LEASE: Final = 12
#: The intervals between two pings of the external monitor.
_PING_EVERY: Final = 6
#: How many intervals workers get to send a heartbeat after an outage or a restart.
_RECONNECT_WITHIN: Final = 3

#: The minimum term. A busy process must not lose the lease during a delivery, which the next
#: holder would repeat.
_SHORTEST_TERM: Final = timedelta(seconds=5)

#: How many seconds a delivery in flight gets when the process stops.
_LAST_DELIVERY_WITHIN: Final = 2.0

#: This many problems of one kind get an alert each. The others share one.
_ALERTS_AT_MOST: Final = 50


class _SeenLease(NamedTuple):
    """The lease's expiry as last read, and when to take the lease if that is still unchanged."""

    expires_at: datetime | None = None
    take_over_at: float = 0.0


class Watcher:
    """Sends the alerts of one database while this process holds their lease.

    ``maintains`` says whether the process runs maintenance too.
    """

    def __init__(self, settings: PgJobsSettings, *, maintains: bool = False) -> None:
        self._settings = settings
        self._interval = settings.alert_interval
        self._interval_seconds = self._interval.total_seconds()
        self._term = max(_INTERVALS_PER_TERM * self._interval, _SHORTEST_TERM)
        self._reconnect_within = max(
            _RECONNECT_WITHIN * self._interval_seconds, settings.heartbeat_interval.total_seconds()
        )
        self._id = new_process_id()
        self._session = Session(
            settings.database, "pgjobs alerts", SessionOptions.from_settings(settings)
        )
        #: The statements that returned no rows at the last check. See ``expecting_no_rows``.
        self._empty_statements: set[str] = set()
        #: The last connection whose database was found to be this site's own.
        self._accepted_connection: psycopg.Connection[Any] | None = None
        self._woken = threading.Event()
        self._is_stopping = False
        self._senders = {
            name: Sender(name, channel, interval=self._interval, on_end=self._woken.set)
            for name, channel in configured_channels(settings).items()
        }
        self._problem_channels = list_problem_channels(self._senders)
        #: The server's clock and the monotonic one, at the last check.
        self._clocks_at_check: tuple[datetime, float] | None = None
        #: None while another process holds the lease.
        self._ledger: Ledger | None = None
        self._seen_lease = _SeenLease()
        self._outages = Outages(settings, self._senders, maintains=maintains)
        self._failures = 0
        self._first_failure_at = 0.0
        self._check_at = 0.0
        self._ping_at = 0.0
        #: When to begin trusting the list of workers. None until the database has responded.
        self._trust_workers_at: float | None = None

    @relayed_logging()
    def run(self) -> None:
        """Check for problems until ``stop`` is called."""
        while not self._is_stopping:
            try:
                self.step(checks=monotonic() >= self._check_at)
            except Exception:
                logger.exception("The check for alerts failed")
                self._check_at = monotonic() + self._interval_seconds
            self._woken.wait(self._check_at - monotonic())
            self._woken.clear()
        self.resign()

    def stop(self) -> None:
        """Make ``run`` return after the current step."""
        self._is_stopping = True
        self._woken.set()

    def step(self, *, checks: bool = True) -> None:
        """Record finished deliveries, check for problems if ``checks``, and deliver what's due."""
        # Alerts may be delivered only from a ledger that this step has saved under the lease.
        saved_ledger = None
        with on_shard(self._settings.database):
            try:
                if checks:
                    with self._connect() as connection:
                        self._check(connection)
                if self._save(self._term):
                    saved_ledger = self._ledger
            except psycopg.Error as error:
                if checks:
                    self._note_failure(error)
                self._session.note_error(error)
        self._save_outages()
        deliveries = list(self._outages.ledger.deliveries)
        if saved_ledger:
            deliveries += saved_ledger.deliveries
        for sender in self._senders.values():
            sender.deliver(deliveries)

    def resign(self) -> None:
        """Record the last deliveries, and let another process take over at once."""
        # A worker exits when an outage outlasts its leases, and no other process would report it.
        if alerts := self._outages.report_now():
            _log_alerts(alerts)
            for sender in self._senders.values():
                sender.deliver(self._outages.ledger.deliveries)
        calls = [sender.call for sender in self._senders.values() if sender.call]
        wait(calls, timeout=_LAST_DELIVERY_WITHIN)
        self._save_outages()
        self._outages.close()
        if self._ledger is not None:
            self._outages.withdraw_alert_id(self._ledger)
        with suppress(psycopg.Error):
            self._save(term=timedelta(0))
        self._session.close()

    def _connect(self) -> AbstractContextManager[psycopg.Connection[Any]]:
        """Return the watcher's connection or, if the server refuses to open it, borrow one."""
        try:
            return nullcontext(self._session.connection)
        except psycopg.OperationalError as error:
            # Don't borrow in an outage: the worker's session wouldn't work either, and the thread
            # that owns it must not be held up.
            if classify_denial(error) is ConnectionFailed:
                raise
        return borrow_instead_of(self._session)

    def _check(self, connection: psycopg.Connection[Any]) -> None:
        """Try to take the lease. With it, check for problems and queue their alerts."""
        if not self._is_own_database(connection):
            self._ledger = None
            self._session.close()
            self._check_at = monotonic() + self._interval_seconds
            self._trust_workers_at = None
            return
        lease = self._take_lease(connection)
        if not self._trust_workers_at:
            self._trust_workers_at = monotonic() + self._reconnect_within
        pause = self._interval
        # Just after an outage or a restart, healthy workers may still look unresponsive.
        is_settling = monotonic() < self._trust_workers_at
        # Only the holder gets the ledger (``state``). The others retry when the lease expires.
        if lease is None or lease.state is None:
            self._ledger = None
            self._session.close()
            if lease is not None:
                # Wait at least a tenth of an interval, and at most two intervals.
                pause = min(lease.expires_at - lease.now, _INTERVALS_PER_TERM * self._interval)
                pause = max(pause, self._interval / 10)
        else:
            self._ledger = Ledger.from_json(lease.state)
            self._check_as_holder(connection, self._ledger, lease.now, is_settling=is_settling)
        self._check_at = monotonic() + pause.total_seconds()
        self._failures = 0
        _log_alerts(self._outages.note_success(self._term))

    def _is_own_database(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether this site may run the jobs. Each connection is checked once."""
        if connection is not self._accepted_connection:
            if is_foreign(connection, self._settings.database, self._settings.environment):
                return False
            self._accepted_connection = connection
        return True

    def _check_as_holder(
        self,
        connection: psycopg.Connection[Any],
        ledger: Ledger,
        now: datetime,
        *,
        is_settling: bool,
    ) -> None:
        """Check for problems and queue their alerts. ``now`` is the server's time."""
        self._clocks_at_check = (now, monotonic())
        self._note_deliveries(ledger)
        _log_alerts(self._outages.take_over(ledger, now))
        if is_settling:
            ledger.tracker.resume(now, self._interval)
        # To save traffic, a query that was empty last time first only checks that it still is.
        with expecting_no_rows(connection, self._empty_statements):
            health_data = read_health_data(connection, self._settings)
        problems = problems_to_alert(health_data)
        if is_settling:
            problems = [
                problem for problem in problems if problem.kind is not Kind.UNRESPONSIVE_WORKER
            ]
        # The texts show these tenants as hashed ids, which the alerts replace with names.
        tenants = find_hashed_tenants(problems, health_data)
        alerts = ledger.tracker.note(
            problems,
            ongoing=list(ongoing_keys(health_data)),
            now=now,
            interval=self._interval,
            database=self._settings.database,
        )
        self._queue_alerts(ledger, _label_tenants(connection, tenants, alerts), now)
        # Ping the external monitor only while the maintenance process is running.
        if health_data.vitals.leader_id is not None:
            self._ping_monitor(ledger, now)

    def _take_lease(self, connection: psycopg.Connection[Any]) -> AlertLease | None:
        """Take or renew the lease, unless another process holds it.

        A lease that hasn't been renewed for three terms is taken even if it has not expired,
        because the server's clock must have been set back.
        """
        if self._outages.is_waiting_for_holder:
            # Leave the lease to the process that held it before the outage. A term of zero only
            # proves that the database accepts writes again.
            take_alerts(connection, watcher_id=self._id, term=timedelta(0))
            return None
        seen = self._seen_lease
        abandoned = seen.expires_at if monotonic() >= seen.take_over_at else None
        lease = take_alerts(connection, watcher_id=self._id, term=self._term, abandoned=abandoned)
        if lease is not None and lease.expires_at != seen.expires_at:
            # The holder, which may be this process, has renewed it. Start the three terms again.
            take_over_at = monotonic() + 3 * self._term.total_seconds()
            self._seen_lease = _SeenLease(lease.expires_at, take_over_at)
        return lease

    def _save(self, term: timedelta) -> bool:
        """Store the ledger and extend the lease by ``term``; return whether we still held it."""
        if self._ledger is None:
            return False
        for sender in self._senders.values():
            sender.mark_delivered(self._ledger.deliveries)
        self._note_deliveries(self._ledger)
        state = self._ledger.to_json()
        with self._connect() as connection:
            is_saved = save_alerts(connection, state, watcher_id=self._id, term=term)
        if not is_saved:
            self._ledger = None
            # Wait before competing again. If every check took longer than the term, the processes
            # would otherwise keep taking the lease from each other, and none would finish.
            self._check_at = monotonic() + _PAUSE_AFTER_LOST_LEASE * self._interval_seconds
        return self._ledger is not None

    def _note_deliveries(self, ledger: Ledger) -> None:
        """Record the time of the latest delivery in the ledger, on the server's clock."""
        times = [sender.delivered_at for sender in self._senders.values() if sender.delivered_at]
        if times and self._clocks_at_check:
            now, checked_at = self._clocks_at_check
            ledger.note_delivery(now + timedelta(seconds=max(times) - checked_at))

    def _save_outages(self) -> None:
        """Record which alerts about outages were delivered, for the next process on this host."""
        for sender in self._senders.values():
            sender.mark_delivered(self._outages.ledger.deliveries)
        self._outages.save()

    def _note_failure(self, error: psycopg.Error) -> None:
        """Count a check that failed. From the second one in a row, treat it as an outage."""
        self._failures += 1
        self._check_at = monotonic() + self._interval_seconds / 2
        self._trust_workers_at = None
        if self._failures == 1:
            self._first_failure_at = monotonic()
            logger.warning(
                "Cannot check for alerts, will retry: %s database=%s",
                first_line(error),
                self._settings.database,
            )
        else:
            age = timedelta(seconds=monotonic() - self._first_failure_at)
            problem = replace(self._explain(error), age=age)
            is_holder = self._ledger is not None
            _log_alerts(self._outages.note_failure(problem, self._failures, is_holder=is_holder))

    def _explain(self, error: psycopg.Error) -> Problem:
        """Return the problem to report for the error that made a check fail."""
        with suppress(psycopg.Error):
            # Only ask a server that has responded.
            if error.sqlstate and (problem := find_write_problem(self._session.connection)):
                # A failover passes through several states, but is one incident.
                return replace(problem, key=Kind.UNAVAILABLE)
        problem = Problem(
            _("The job tables cannot be read."),
            _("The error is: %(error)s. Run manage.py pgjobs_doctor.")
            % {"error": first_line(error)},
            kind=Kind.UNAVAILABLE,
            is_error=True,
        )
        if (denial := classify_denial(error)) is ConnectionFailed:
            return problem
        return problem.with_detail(*explain_denial(denial))

    def _queue_alerts(self, ledger: Ledger, alerts: Sequence[Alert], now: datetime) -> None:
        """Add new alerts to the ledger's deliveries, and log them."""
        ledger.add(alerts, self._senders, now=now)
        ledger.update_delivery_timer(alerts, self._problem_channels, now=now)
        _log_alerts(alerts)

    def _ping_monitor(self, ledger: Ledger, now: datetime) -> None:
        """Ping the external monitor if that is due, unless alerts can't be delivered."""
        url = self._settings.alert_heartbeat_url
        database = self._settings.database
        # Ping only for shard number 0, or one shard's pings would hide another's silence.
        if not url or get_shards()[database].number or monotonic() < self._ping_at:
            return
        self._ping_at = monotonic() + (_PING_EVERY - 0.5) * self._interval_seconds
        if ledger.is_delivery_overdue(now, self._interval):
            logger.warning(
                "PGJOBS['ALERT_HEARTBEAT_URL'] is not requested, because no channel has delivered "
                "an alert. Run manage.py pgjobs_test_alert, and see the problems in the admin."
            )
        else:
            call_in_thread(partial(request, url), database).add_done_callback(_log_failed_ping)


def _label_tenants(
    connection: psycopg.Connection[Any], tenants: Collection[int], alerts: list[Alert]
) -> list[Alert]:
    """Put these tenants' names or keys in place of their hashed ids."""
    if not alerts or not tenants:
        return alerts
    try:
        names = tenant_labels_for_alerts(connection, tenants)
    except psycopg.Error:
        # The ledger already counts the alerts as sent, so they must go out as they are.
        return alerts
    return [
        replace(
            alert,
            text=replace_hashed_ids(alert.text, names),
            detail=replace_hashed_ids(alert.detail, names),
        )
        for alert in alerts
    ]


def _log_alerts(alerts: Iterable[Alert]) -> None:
    for alert in alerts:
        if alert.ended_at:
            event = "ended"
        elif alert.escalated_at:
            event = "escalated"
        else:
            event = "started"
        logger.info("problem %s: %s", event, alert.text)


def _log_failed_ping(call: Future[None]) -> None:
    if error := call.exception():
        logger.warning("The request to PGJOBS['ALERT_HEARTBEAT_URL'] failed: %s", error)


def create_watchers(shards: Iterable[PgJobsSettings], *, maintains: bool = False) -> list[Watcher]:
    """Return a watcher for each database, or none if the project doesn't use alerts."""
    return [
        Watcher(shard, maintains=maintains)
        for shard in shards
        if configured_channels(shard) or shard.alert_heartbeat_url
    ]


@contextmanager
def alert_threads(shards: Iterable[PgJobsSettings], *, maintains: bool = False) -> Iterator[None]:
    """Run the watchers of these databases during a block."""
    watchers = create_watchers(shards, maintains=maintains)
    threads = [
        threading.Thread(target=watcher.run, name="pgjobs-alerts", daemon=True)
        for watcher in watchers
    ]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        for watcher in watchers:
            watcher.stop()
        for thread in threads:
            thread.join(2 * _LAST_DELIVERY_WITHIN)


@contextmanager
def alerts_on_demand(
    shards: Iterable[PgJobsSettings], *, maintains: bool
) -> Iterator[Callable[[], None]]:
    """Yield a function that starts the watchers once. They run until the end of the block."""

    @cache
    def start() -> None:
        # A module with jobs may connect a receiver of problem_started, which counts as a channel.
        registry.discover()
        stack.enter_context(alert_threads(shards, maintains=maintains))

    with ExitStack() as stack:
        yield start


def problems_to_alert(health_data: HealthData) -> list[Problem]:
    """Return the problems that are causes, as opposed to symptoms.

    A check reads a limited number of rows of each kind. If there are more, a problem may be
    missing only because it wasn't read, and must not count as recovered. So ``ongoing_keys`` then
    adds an "unread" key for that kind. Here each problem gets that key among its ``sequels``: the
    keys that keep it from recovering.
    """
    return [
        replace(cause, sequels=(*cause.sequels, problem_key("unread", cause.kind)))
        for cause in summarize_excess(health_data.causes, _ALERTS_AT_MOST)
    ]


def ongoing_keys(health_data: HealthData) -> frozenset[str]:
    """Return the keys of what is still wrong, and of the kinds that reached their row limit."""
    losses = health_data.losses
    unexpected = (group.jobs for group in losses.expired if group.job_name not in losses.expected)
    is_cut_off = {
        Kind.DEAD_JOBS: sum(group.jobs for group in health_data.dead) >= COUNT_AT_MOST,
        Kind.EXPIRED_JOBS: sum(unexpected) >= COUNT_AT_MOST,
        Kind.UNKNOWN_JOB: len(health_data.refused) >= READ_AT_MOST,
        Kind.UNRESPONSIVE_WORKER: len(health_data.unresponsive) >= READ_AT_MOST,
        Kind.LATE_SCHEDULE: len(health_data.late) >= READ_AT_MOST,
        Kind.FAILING: len(health_data.backlog.failures) >= MAX_GATES_PER_KIND,
        Kind.SKIPPED_SCHEDULE: len(health_data.backlog.skipped) >= MAX_GATES_PER_KIND,
    }
    return health_data.ongoing | {
        problem_key("unread", kind) for kind in is_cut_off if is_cut_off[kind]
    }
