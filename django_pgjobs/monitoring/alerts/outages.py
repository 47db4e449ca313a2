"""Report an outage of the database, during which processes can't use it to agree on a sender.

Normally one process at a time, the *holder*, has a lease that lets it check the database and send
its alerts; see watcher.py. It stores the open problems and undelivered alerts there, in a
``Ledger``. During an outage, each process uses a ledger in memory instead.

The alert is sent by the process that was the holder when the outage began. As with any problem,
it first waits to see whether the outage lasts, unless it has to exit. If the database has been
down since the start, there is no holder. So a process that runs maintenance and has never reached
the database sends an alert too, after a while.

The recovery notice must have the id of the alert. It is sent by the first of these that can:

1. The process that sent the alert.
2. The next process on its host, which finds the ledger in a file; see ``_OutageFile``.
3. Any process that has seen the outage, if the holder doesn't return. A container's replacement
   lacks the file, for example. For this case, the holder chooses the id of its next outage alert
   in advance, and stores it in the database's ledger as ``outage_id``.

An *interval* is the time between two checks.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from pathlib import Path
from tempfile import gettempdir
from time import monotonic
from typing import Final
from uuid import uuid4

from django.db import connections

from ...alerts import Alert
from ...conf import PgJobsSettings
from ..status.problems import Problem
from .incidents import BEGIN_AFTER
from .ledger import Ledger

#: A process that has never reached the database alerts after this many failed checks, at two per
#: interval. It waits that long because a database may start after its workers.
_FAILURES_AT_STARTUP: Final = 12

#: How many intervals the holder of the lease gets to return after an outage.
_RETURN_WITHIN: Final = 3


class Outages:
    """What one watcher knows of outages. Methods that return alerts have also queued them.

    Attributes:
        ledger: the alerts that this process is responsible for.
    """

    def __init__(
        self, settings: PgJobsSettings, channels: Collection[str], *, maintains: bool
    ) -> None:
        self.ledger = Ledger()
        self._settings = settings
        self._channels = channels
        self._file = _OutageFile(settings)
        #: Whether to report an outage that began before this process. A successful check ends it.
        self._reports_at_startup = maintains
        self._next_alert_id = uuid4().hex
        #: An outage that this process has seen, but whose alert another process had to send.
        self._outage_left_to_holder: Problem | None = None
        #: When the database became reachable again, on the monotonic clock.
        self._ended_at: float | None = None
        #: An outage whose alert this process has to send, if it lasts.
        self._outage_to_report: Problem | None = None

    @property
    def is_waiting_for_holder(self) -> bool:
        """Whether to leave the lease to its last holder, who would send its own recovery."""
        patience = _RETURN_WITHIN * self._settings.alert_interval
        return self._outage_left_to_holder is not None and self._time_since_outage() < patience

    def note_failure(self, problem: Problem, failures: int, *, is_holder: bool) -> list[Alert]:
        """Record that ``failures`` checks in a row have failed, because of ``problem``."""
        has_adopted = self._adopt()
        # If another process has to report this outage, remember it, in case that process never
        # returns to send the recovery.
        if is_holder or has_adopted:
            self._outage_left_to_holder = None
        elif not self.ledger.tracker.incidents:
            self._outage_left_to_holder = problem
        self._ended_at = None
        # Report now if the outage already has an alert, or if it has lasted since the startup.
        is_down_since_startup = self._reports_at_startup and failures >= _FAILURES_AT_STARTUP
        if self.ledger.tracker.incidents or (is_down_since_startup and self._file.claim()):
            return self._record_in_ledger([problem])
        # Otherwise only the holder reports, once the outage has lasted long enough.
        self._outage_to_report = problem if is_holder else None
        has_lasted = (problem.age or timedelta(0)) >= BEGIN_AFTER * self._settings.alert_interval
        return self.report_now() if has_lasted else []

    def report_now(self) -> list[Alert]:
        """As the lease's holder, stop waiting to see if the current outage lasts."""
        problem = self._outage_to_report
        self._outage_to_report = None
        if problem is None:
            return []
        # The holder reports even if the file is taken, as it may be by a hung process.
        self._file.claim()
        return self._record_in_ledger([problem])

    def note_success(self, term: timedelta) -> list[Alert]:
        """Record that a check has reached the database, whose lease lasts for ``term``."""
        self._reports_at_startup = False
        self._outage_to_report = None
        self._ended_at = self._ended_at or monotonic()
        # Forget an outage that was left to the holder if this process has taken over its alerts,
        # or after three terms. By then, a holder that died in the outage has lost the lease.
        if self._adopt() or self._time_since_outage() > 3 * term:
            self._outage_left_to_holder = None
        return self._record_in_ledger([])

    def take_over(self, stored: Ledger, now: datetime) -> list[Alert]:
        """As the holder, queue the recovery notice that the previous holder failed to send.

        ``stored`` is the database's ledger. It also gets the id for our next outage alert.
        """
        problem = self._outage_left_to_holder
        previous_alert_id = stored.outage_id
        recoveries = []
        ended_at = now - self._time_since_outage()
        # If the last holder has made no check since the outage ended, send the recovery for it.
        if problem and previous_alert_id and stored.checked_at and stored.checked_at < ended_at:
            recovery = Alert(
                id=previous_alert_id,
                kind=str(problem.kind),
                text=problem.text,
                detail="",
                is_error=True,
                database=self._settings.database,
                started_at=stored.checked_at,
                ended_at=ended_at,
            )
            recoveries.append(recovery)
        stored.add(recoveries, self._channels, now=now)
        stored.outage_id = self._next_alert_id
        stored.checked_at = now
        self._outage_left_to_holder = None
        return recoveries

    def withdraw_alert_id(self, stored: Ledger) -> None:
        """Remove the id that ``take_over`` has stored. An exiting process sends no more alerts."""
        stored.outage_id = None

    def save(self) -> None:
        """Store the alerts for the next process on this host."""
        self._file.save(self.ledger)

    def close(self) -> None:
        """Leave the alerts to the next process on this host."""
        self._file.close()

    def _time_since_outage(self) -> timedelta:
        """Return the time since the database became reachable again, or zero if it hasn't."""
        if not self._ended_at:
            return timedelta(0)
        return timedelta(seconds=monotonic() - self._ended_at)

    def _adopt(self) -> bool:
        """Take over the alerts of an exited process on this host; return whether it did so."""
        if self.ledger.is_open:
            return False
        adopted = self._file.adopt()
        if adopted is None:
            return False
        self.ledger = adopted
        return True

    def _record_in_ledger(self, problems: Sequence[Problem]) -> list[Alert]:
        """Record the outage, or its absence, in this process's ledger. Return the new alerts."""
        now = datetime.now(UTC)
        alerts = self.ledger.tracker.note(
            problems,
            ongoing=(),
            now=now,
            interval=self._settings.alert_interval,
            database=self._settings.database,
            is_urgent=True,
            alert_id=self._next_alert_id,
        )
        if any(alert.id == self._next_alert_id for alert in alerts):
            self._next_alert_id = uuid4().hex
        self.ledger.add(alerts, self._channels, now=now)
        return alerts


class _OutageFile:
    """A temporary file with the ledger of an outage, from its alert until the recovery's delivery.

    The process that has locked it reports for its host. If that exits, the next one continues.
    Without a usable file, as on a read-only file system, each process acts as if it were alone.
    """

    def __init__(self, settings: PgJobsSettings) -> None:
        self._path = _outage_file_path(settings)
        self._descriptor: int | None = None

    def adopt(self) -> Ledger | None:
        """Take over the alerts that an exited process has left, if any."""
        with suppress(OSError, TypeError, ValueError):
            if (descriptor := self._open_and_lock(flags=0)) is not None:
                return Ledger.from_json(os.read(descriptor, os.fstat(descriptor).st_size).decode())
        return None

    def claim(self) -> bool:
        """Become the process that reports. Return False if another one on this host is."""
        try:
            self._open_and_lock(flags=os.O_CREAT)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def save(self, ledger: Ledger) -> None:
        """Write the file if this process has it, or delete it if nothing is left to send."""
        if self._path is None or self._descriptor is None:
            return
        with suppress(OSError):
            if ledger.is_open:
                size = os.pwrite(self._descriptor, ledger.to_json().encode(), 0)
                os.ftruncate(self._descriptor, size)
            else:
                self._path.unlink(missing_ok=True)
                self.close()

    def close(self) -> None:
        """Leave the file to the next process."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    def _open_and_lock(self, flags: int) -> int | None:
        """Open and lock the file, and return its descriptor.

        Return None if this process already has the file, or can't use it. Raise BlockingIOError if
        another process has locked it.
        """
        if self._path is None or self._descriptor is not None:
            return None
        import fcntl  # noqa: PLC0415 - not on every system

        descriptor = os.open(self._path, flags | os.O_RDWR | os.O_NOFOLLOW, 0o600)
        try:
            # Another user could have planted the file, to forge or suppress an alert.
            if os.fstat(descriptor).st_uid == os.geteuid():
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # Its last holder may have just deleted it.
                if os.fstat(descriptor).st_nlink == 1:
                    self._descriptor = descriptor
        finally:
            if self._descriptor is None:
                os.close(descriptor)
        return self._descriptor


def _outage_file_path(settings: PgJobsSettings) -> Path | None:
    server = [connections.settings[settings.database][key] for key in ("HOST", "PORT", "NAME")]
    site = repr([server, settings.database, settings.alert_emails, settings.alert_webhook_url])
    if hasattr(os, "getuid"):
        with suppress(OSError):
            return Path(gettempdir(), f"pgjobs-outage-{sha256(site.encode()).hexdigest()[:16]}")
    return None
