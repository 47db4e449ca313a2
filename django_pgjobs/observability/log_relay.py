"""Write a loop's log lines in another thread, so that a full log pipe doesn't stop the loop."""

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
_PATIENCE: Final = 1.0

#: Further lines are dropped while this many are waiting.
_MOST_WAITING: Final = 1_000


class _Relay:
    """Passes one thread's log records to a writer thread, with their context variables."""

    def __init__(self) -> None:
        self._lines: SimpleQueue[tuple[logging.LogRecord, Context, threading.Event] | None] = (
            SimpleQueue()
        )
        self._is_written = threading.Event()
        self._is_written.set()
        self._dropped = 0

    def put(self, record: logging.LogRecord) -> None:
        if self._lines.qsize() >= _MOST_WAITING:
            self._dropped += 1
            return
        if dropped := self._dropped:
            self._dropped = 0
            message = "The log was blocked, so some lines were dropped: lines=%s"
            logging.getLogger(record.name).warning(message, dropped)
        has_caught_up = self._is_written.is_set()
        self._is_written = threading.Event()
        self._lines.put((record, copy_context(), self._is_written))
        if has_caught_up:
            self._is_written.wait(_PATIENCE)

    def close(self) -> None:
        self._lines.put(None)
        self._is_written.wait(_PATIENCE)

    def write(self) -> None:
        for record, context, is_written in iter(self._lines.get, None):
            # There is nowhere to report an error of a log handler.
            with suppress(Exception):
                context.run(logging.getLogger(record.name).handle, record)
            is_written.set()
        # A log handler may have used the ORM.
        connections.close_all()


class _Thread(threading.local):
    relay: _Relay | None = None


_thread: Final = _Thread()


def _divert(record: logging.LogRecord) -> bool:
    """A log filter that hands the record to this thread's relay, if it has one."""
    if _thread.relay is None:
        return True
    _thread.relay.put(record)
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
    _thread.relay = relay
    try:
        yield
    finally:
        _thread.relay = None
        relay.close()
