"""Write a loop's log lines in another thread, so that a full log pipe doesn't stop the loop.

Inside ``relayed_logging()``, a log filter takes each of the thread's records and queues it for a
writer thread. The loop still waits for each line to be written, but only briefly.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from queue import SimpleQueue
from typing import Final

from django.db import connections

#: The loggers that maintenance and alerts use.
_LOGGERS: Final = ("django_pgjobs", "django_pgjobs.alerts", "django_pgjobs.maintenance")

#: Seconds that a thread waits for its line to be written. After a timeout, it doesn't wait again
#: until the log has caught up.
_WRITE_TIMEOUT: Final = 1.0

#: Further lines are dropped while this many are waiting.
_MOST_WAITING: Final = 1_000


class _Relay:
    """Passes one thread's log records to a writer thread, with their context variables."""

    def __init__(self) -> None:
        self._lines: SimpleQueue[tuple[logging.LogRecord, Context, threading.Event] | None] = (
            SimpleQueue()
        )
        # Each record has an event that is set once it is written. This is the latest record's.
        self._latest_written = threading.Event()
        self._latest_written.set()
        self._dropped = 0

    def put(self, record: logging.LogRecord) -> None:
        """Queue a record, or drop it if too many wait. Wait for it unless the writer is behind."""
        if self._lines.qsize() >= _MOST_WAITING:
            self._dropped += 1
            return
        if dropped := self._dropped:
            self._dropped = 0
            message = "The log was blocked, so some lines were dropped: lines=%s"
            # This calls put() again, through the filter, so the warning precedes the record.
            logging.getLogger(record.name).warning(message, dropped)
        has_caught_up = self._latest_written.is_set()
        self._latest_written = threading.Event()
        self._lines.put((record, copy_context(), self._latest_written))
        if has_caught_up:
            self._latest_written.wait(_WRITE_TIMEOUT)

    def close(self) -> None:
        self._lines.put(None)
        self._latest_written.wait(_WRITE_TIMEOUT)

    def write(self) -> None:
        """Write records until ``close`` queues None. This runs in the writer thread."""
        for record, context, is_written in iter(self._lines.get, None):
            # There is nowhere to report an error of a log handler.
            with suppress(Exception):
                context.run(logging.getLogger(record.name).handle, record)
            is_written.set()
        # A log handler may have used the ORM.
        connections.close_all()


class _ThreadState(threading.local):
    relay: _Relay | None = None


_this_thread: Final = _ThreadState()


def _divert(record: logging.LogRecord) -> bool:
    """A log filter that hands the record to this thread's relay, if it has one."""
    if _this_thread.relay is None:
        return True
    _this_thread.relay.put(record)
    return False


@contextmanager
def relayed_logging() -> Iterator[None]:
    """Keep a blocked log handler from blocking this thread, for the duration of a block."""
    for name in _LOGGERS:
        filters = logging.getLogger(name).filters
        if _divert not in filters:
            # Put this filter first, so that the project's filters see each record only once.
            filters.insert(0, _divert)
    relay = _Relay()
    threading.Thread(target=relay.write, name="pgjobs-log", daemon=True).start()
    _this_thread.relay = relay
    try:
        yield
    finally:
        _this_thread.relay = None
        relay.close()
