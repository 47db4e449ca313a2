"""Exponential back-off: which database errors are transient, how long to wait, what to log."""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from random import Random
from time import monotonic
from typing import Final

import psycopg
from psycopg import errors

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between two log lines about one outage.
LOG_EVERY: Final = 10.0

#: Longest pause after a database error, in seconds.
LONGEST_PAUSE: Final = 5.0

#: Longest pause before a process that died is started again, in seconds.
LONGEST_RESTART_PAUSE: Final = 30.0

_TRANSIENT: Final = (
    psycopg.OperationalError,  # the connection, the server, its resources, deadlocks
    psycopg.InterfaceError,  # the connection was closed
    errors.CheckViolation,  # a partition was attached just now: 23514
    errors.SerializationFailure,
    errors.UndefinedTable,  # a partition was dropped just now, or migrations still run
    errors.ReadOnlySqlTransaction,  # a standby that has not been promoted yet: 25006
    errors.InsufficientPrivilege,  # rights are being rearranged: no fault of the outcome
)


@dataclass(slots=True)
class Outage:
    """Counts consecutive failures of one thread, and logs one line in ``LOG_EVERY`` seconds.

    Args:
        complaint: the log message: what fails, and what is done about it.
    """

    complaint: str
    failures: int = 0
    _log_at: float = field(default=0.0, init=False)
    _is_logged: bool = field(default=False, init=False)

    def note(self, error: psycopg.Error) -> int:
        """Count a failure; return the number of consecutive ones."""
        self.failures += 1
        if monotonic() >= self._log_at:
            logger.warning("%s: %s failures=%s", self.complaint, describe(error), self.failures)
            self._log_at = monotonic() + LOG_EVERY
            self._is_logged = True
        return self.failures

    def end(self) -> None:
        """Reset the count after a success; log it if the outage was logged."""
        if self._is_logged:
            what = self.complaint.replace(", will retry", "")
            logger.info("%s, but it works again: failures=%s", what, self.failures)
        self.failures = 0
        self._is_logged = False


def is_transient(error: psycopg.Error) -> bool:
    """Return whether the same statement may succeed later."""
    return isinstance(error, _TRANSIENT) or error.sqlstate is None


def pause_after(
    failures: int, random: Random, *, first: float = 0.1, longest: float = LONGEST_PAUSE
) -> float:
    """Return the seconds to wait before the next try: exponential back-off with jitter.

    Args:
        failures: consecutive ones, from 1.
        random: source of jitter.
        first: ceiling after the first failure; each further one doubles it.
        longest: highest ceiling.
    """
    ceiling = min(longest, first * 2.0 ** min(failures - 1, 10))
    return ceiling * (0.5 + random.random() / 2)


def pause_before_restart(failures: int, random: Random) -> float:
    """Return the seconds to wait before a process that ended is started again.

    Args:
        failures: consecutive ones; 0 after a healthy life, and then there is no pause.
        random: source of jitter.
    """
    if failures == 0:
        return 0.0
    return pause_after(failures, random, first=0.5, longest=LONGEST_RESTART_PAUSE)


def describe(error: psycopg.Error) -> str:
    """Return an error's message without the row it concerns: that may hold a payload."""
    message = error.diag.message_primary or str(error).partition("\n")[0]
    return f"{message} ({error.sqlstate or type(error).__name__})"
