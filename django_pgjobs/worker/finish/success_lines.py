"""Limit the successes that our own stderr handler prints, and print a count of the others.

A line costs more than half as much as an empty job, and nobody reads thousands of them a second.
The limit is a filter of that one handler, so the project's handlers get every record. If nothing
else would get a record, the finisher applies the limit instead, which saves building the record.
"""

from __future__ import annotations

import logging
import sys
import threading
from contextlib import suppress
from time import monotonic
from typing import Final

from ...states import Outcome
from ...utils.terminal import find_stderr_handler
from ..run.log_capture import SkipsOutcomes
from ..run.outcomes.reporting import is_outcome_log_record, logger

#: The most successes that are printed in one ``PERIOD``.
MAX_LINES: Final = 50

#: In seconds. A period begins with its first success.
PERIOD: Final = 1.0


class SuccessLimit(logging.Filter):
    """The limit of one handler, which all of a worker's shards share. Thread-safe."""

    def __init__(self, handler: logging.Handler) -> None:
        super().__init__()
        self._handler = handler
        # Not the handler's lock: the finisher must not wait for a log that is blocked.
        self._lock = threading.Lock()
        self._period_ends_at = 0.0
        self._printed = 0
        self._omitted = 0
        self._count_due_at = 0.0

    def admit(self) -> bool:
        """Return whether to print another success. If not, add it to the count."""
        with self._lock:
            if (now := monotonic()) >= self._period_ends_at:
                self._period_ends_at = now + PERIOD
                self._printed = 0
            if self._printed < MAX_LINES:
                self._printed += 1
                return True
            if not self._omitted:
                self._count_due_at = self._period_ends_at
            self._omitted += 1
            return False

    def filter(self, record: logging.LogRecord) -> bool:
        """Drop a success that is over the limit. Print the last period's count first."""
        if not is_outcome_log_record(record):
            return True
        if monotonic() >= self._count_due_at:
            self.print_count()
        is_success = vars(record)["outcome"] == Outcome.COMPLETED
        return not is_success or self.applies_early() or self.admit()

    def applies_early(self) -> bool:
        """Return whether the finisher applies the limit, because only our handler needs lines."""
        # Sentry reads records without a handler.
        if "sentry_sdk" in sys.modules or not all(map(_is_ours, logger.filters)):
            return False
        ancestor: logging.Logger | None = logger
        while ancestor is not None:
            for handler in ancestor.handlers:
                if handler is not self._handler and _takes_successes(handler):
                    return False
            ancestor = ancestor.parent if ancestor.propagate else None
        return True

    def print_count(self) -> None:
        """Print how many successes were omitted since the last count, if any. Never raises."""
        with self._lock:
            omitted = self._omitted
            self._omitted = 0
        if omitted:
            message = "more jobs completed: count=%s"
            with suppress(BaseException):
                record = logger.makeRecord(
                    logger.name, logging.INFO, __file__, 0, message, (omitted,), None
                )
                # Not through the logger: the other handlers have missed nothing.
                self._handler.handle(record)


def _is_ours(log_filter: object) -> bool:
    return str(getattr(log_filter, "__module__", "")).startswith("django_pgjobs.")


def _takes_successes(handler: logging.Handler) -> bool:
    return handler.level <= logging.INFO and not isinstance(handler, SkipsOutcomes)


def limit_success_lines() -> None:
    """Add the limit to our stderr handler, if this process has one."""
    if (handler := find_stderr_handler()) and not find_success_limit():
        handler.addFilter(SuccessLimit(handler))


def find_success_limit() -> SuccessLimit | None:
    """Return the limit of our stderr handler, if it has one."""
    if handler := find_stderr_handler():
        for log_filter in handler.filters:
            if isinstance(log_filter, SuccessLimit):
                return log_filter
    return None


def print_success_count() -> None:
    """Print the count of omitted successes, if there is one. Never raises."""
    if limit := find_success_limit():
        limit.print_count()
