"""What a loop logs while its database is unavailable."""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

import psycopg

_worker_logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between log lines about the same outage.
LOG_EVERY: Final = 10.0


@dataclass(slots=True)
class Outage:
    """Counts a thread's consecutive failures, and logs at most once in ``LOG_EVERY`` seconds."""

    failure_message: str
    logger: logging.Logger = _worker_logger
    failures: int = 0
    _log_at: float = field(default=0.0, init=False)
    _is_logged: bool = field(default=False, init=False)

    def note(self, error: psycopg.Error) -> int:
        """Count a failure, and return the number of consecutive failures."""
        self.failures += 1
        if monotonic() >= self._log_at:
            self.logger.warning(
                "%s: %s failures=%s", self.failure_message, describe(error), self.failures
            )
            self._log_at = monotonic() + LOG_EVERY
            self._is_logged = True
        return self.failures

    def end(self) -> None:
        """Reset the count after a success. Log the recovery if the outage was logged."""
        if self._is_logged:
            failure = self.failure_message.replace(", will retry", "")
            self.logger.info("%s, but it works again: failures=%s", failure, self.failures)
        self.failures = 0
        self._is_logged = False


def describe(error: Exception) -> str:
    """Return an error's message without the row details, which may contain a payload."""
    if not isinstance(error, psycopg.Error):
        return str(error).partition("\n")[0]
    message = error.diag.message_primary or str(error).partition("\n")[0]
    return f"{message} ({error.sqlstate or type(error).__name__})"
