"""Write a loop's log lines in another thread, so that a full log pipe doesn't stop the loop.

Inside ``relayed_logging()``, a log filter takes each of the thread's records and queues it for a
writer thread.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from logging.handlers import QueueHandler
from queue import Full, Queue
from typing import Final

from django.db import connections

#: The loggers that maintenance and alerts use.
_LOGGERS: Final = ("django_pgjobs", "django_pgjobs.alerts", "django_pgjobs.maintenance")

#: The most lines that wait to be written.
_MOST_WAITING: Final = 1_000

#: Seconds that a thread waits for room in a full queue, and at its end for its last lines.
_TIMEOUT: Final = 1.0


class _Relay(QueueHandler):
    """Passes one thread's log records to a writer thread, with their context variables.

    The writer is no ``QueueListener``, because stopping one hangs while the log is blocked.
    """

    def __init__(self) -> None:
        self._lines: Queue[logging.LogRecord | None] = Queue(_MOST_WAITING)
        super().__init__(self._lines)
        self._dropped = 0
        self._writer = threading.Thread(target=self._write, name="pgjobs-log", daemon=True)
        self._writer.start()

    def prepare(self, record: logging.LogRecord) -> logging.LogRecord:
        # The inherited method removes the arguments and the exception, which error reporters need.
        vars(record)["pgjobs_context"] = copy_context()
        return record

    def enqueue(self, record: logging.LogRecord) -> None:
        if self._dropped and not self._lines.full():
            dropped = self._dropped
            self._dropped = 0
            message = "The log was blocked, so some lines were dropped: lines=%s"
            # This comes back here through the filter, so the warning precedes the record.
            logging.getLogger(record.name).warning(message, dropped)
        try:
            # Wait once, so that a burst loses no lines of a log that is being read.
            self._lines.put(record, block=not self._dropped, timeout=_TIMEOUT)
        except Full:
            self._dropped += 1

    def stop(self) -> None:
        with suppress(Full):
            self._lines.put(None, timeout=_TIMEOUT)
            self._writer.join(_TIMEOUT)

    def _write(self) -> None:
        for record in iter(self._lines.get, None):
            context = vars(record).pop("pgjobs_context")
            # There is nowhere to report an error of a log handler.
            with suppress(Exception):
                context.run(logging.getLogger(record.name).handle, record)
        # A log handler may have used the ORM.
        connections.close_all()


class _ThreadState(threading.local):
    relay: _Relay | None = None


_this_thread: Final = _ThreadState()


def _divert(record: logging.LogRecord) -> bool:
    """A log filter that hands the record to this thread's relay, if it has one."""
    if _this_thread.relay is None:
        return True
    _this_thread.relay.emit(record)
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
    _this_thread.relay = relay
    try:
        yield
    finally:
        _this_thread.relay = None
        relay.stop()
