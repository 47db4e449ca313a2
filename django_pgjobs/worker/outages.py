"""Database outages: how long to back off, what to log, and how to tell one from a bad row."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from time import monotonic
from typing import Final

import psycopg

from ..adapters.psycopg import has_ended_connection
from ..store.connections.sessions import Session
from ..store.execute import Executor

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between log lines about the same outage.
LOG_EVERY: Final = 10.0

#: Longest pause after a database error, in seconds.
LONGEST_PAUSE: Final = 5.0

#: Longest pause before a dead process is restarted, in seconds.
LONGEST_RESTART_PAUSE: Final = 30.0

#: How often in a row a write may end a working connection before its rows are blamed.
_MAX_STRIKES: Final = 8


@dataclass(slots=True)
class Outage:
    """Counts a thread's consecutive failures, and logs at most once in ``LOG_EVERY`` seconds."""

    failure_message: str
    failures: int = 0
    _log_at: float = field(default=0.0, init=False)
    _is_logged: bool = field(default=False, init=False)

    def note(self, error: psycopg.Error) -> int:
        """Count a failure, and return the number of consecutive failures."""
        self.failures += 1
        if monotonic() >= self._log_at:
            logger.warning(
                "%s: %s failures=%s", self.failure_message, describe(error), self.failures
            )
            self._log_at = monotonic() + LOG_EVERY
            self._is_logged = True
        return self.failures

    def end(self) -> None:
        """Reset the count after a success. Log the recovery if the outage was logged."""
        if self._is_logged:
            failure = self.failure_message.replace(", will retry", "")
            logger.info("%s, but it works again: failures=%s", failure, self.failures)
        self.failures = 0
        self._is_logged = False


@dataclass(slots=True)
class PoisonRowDetector:
    """Detects a write that fails because of its rows, although that looks like an outage.

    A row can end the connection every time it is written, for example by crashing a trigger. If
    that were retried like an outage, the rows behind it would never be written.

    A *strike* is a write that has ended its connection. After one, each retry first calls
    ``control``, which makes the same write with no rows. If that fails too, it is an outage, and
    the count goes back to one. After ``_MAX_STRIKES`` strikes in a row, the rows are to blame.
    """

    session: Session
    control: Callable[[Executor], object]
    _strikes: int = field(default=0, init=False)

    @contextmanager
    def watch(self) -> Iterator[None]:
        """Run a write, and raise ``DataError`` once its rows are to blame."""
        # A failure to connect keeps the count, because the rows may have crashed the server.
        connection = self.session.connection
        strikes = self._strikes
        if strikes:
            try:
                self.control(connection)
            except BaseException:
                # It is an outage. Keep one strike, so that the next try calls the control again.
                self._strikes = 1
                raise
        # Any result but another strike ends the series.
        self._strikes = 0
        try:
            yield
        except psycopg.Error as error:
            # A full disk is an outage too, but the control needs no space and wouldn't show it.
            if has_ended_connection(error) and not isinstance(error, psycopg.errors.DiskFull):
                if strikes + 1 == _MAX_STRIKES:
                    message = f"writing it keeps ending the connection: {describe(error)}"
                    raise psycopg.DataError(message) from error
                self._strikes = strikes + 1
            raise


def choose_backoff_seconds(
    failures: int, random: Random, *, first: float = 0.1, longest: float = LONGEST_PAUSE
) -> float:
    """Return the seconds to wait before a retry: exponential backoff with jitter.

    The ceiling is ``first`` after one failure, and doubles with each further one to ``longest``.
    """
    ceiling = min(longest, first * 2.0 ** min(failures - 1, 10))
    return ceiling * (0.5 + random.random() / 2)


def pause_before_restart(failures: int, random: Random) -> float:
    """Return the seconds to wait before restarting a process. Zero after a healthy run."""
    if failures == 0:
        return 0.0
    return choose_backoff_seconds(failures, random, first=0.5, longest=LONGEST_RESTART_PAUSE)


def describe(error: Exception) -> str:
    """Return an error's message without the row details, which may contain a payload."""
    if not isinstance(error, psycopg.Error):
        return str(error).partition("\n")[0]
    message = error.diag.message_primary or str(error).partition("\n")[0]
    return f"{message} ({error.sqlstate or type(error).__name__})"
