"""A few connections that all threads and greenlets of a process take turns on."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from time import monotonic, sleep
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

SHARED_AT_MOST: Final = 4

#: Seconds after which a caller stops waiting and opens another connection. Those in use may all
#: be waiting for a lock that the caller's own transaction holds.
_LONGEST_WAIT: Final = 2.0

#: Seconds that a connection may be idle. It is closed within twice this time, which is less than
#: the five seconds for which DROP DATABASE waits for other sessions.
_LINGER: Final = 2.0


class SharedConnections:
    """Lends the connections that ``create`` returns. A forked child needs its own instance."""

    def __init__(self, create: Callable[[], BaseDatabaseWrapper]) -> None:
        self._create = create
        self._pid = os.getpid()
        self._permits = threading.Semaphore(SHARED_AT_MOST)
        # Reentrant, because Celery stores results in signal handlers.
        self._lock = threading.RLock()
        #: When each idle connection was returned, in that order.
        self._idle: dict[BaseDatabaseWrapper, float] = {}
        self._is_closer_running = False

    @contextmanager
    def borrow(self) -> Iterator[BaseDatabaseWrapper]:
        """Lend a connection. After an exception, it is never lent again."""
        has_permit = self._permits.acquire(timeout=_LONGEST_WAIT)
        try:
            connection = self._take()
            try:
                yield connection
            except BaseException:
                connection.close()
                # If the server has restarted, each idle connection is broken too, and would use up
                # one of the caller's retries.
                self._close_idle(0)
                raise
            self._put_back(connection)
        finally:
            if has_permit:
                self._permits.release()

    def _take(self) -> BaseDatabaseWrapper:
        with self._lock:
            if self._idle:
                return self._idle.popitem()[0]
        connection = self._create()
        connection.inc_thread_sharing()
        return connection

    def _put_back(self, connection: BaseDatabaseWrapper) -> None:
        with self._lock:
            self._idle[connection] = monotonic()
            if not self._is_closer_running:
                # No thread can start while Python exits.
                with suppress(RuntimeError):
                    threading.Thread(
                        target=self._run_closer, name="pgjobs-idle", daemon=True
                    ).start()
                    self._is_closer_running = True

    def _run_closer(self) -> None:
        while True:
            sleep(_LINGER)
            # Under gevent, this thread is a greenlet and survives a fork. In the child, it must
            # not close the parent's connections.
            if os.getpid() != self._pid:
                return
            with self._lock:
                self._close_idle(_LINGER)
                if not self._idle:
                    self._is_closer_running = False
                    return

    def _close_idle(self, seconds: float) -> None:
        with self._lock:
            for connection, since in list(self._idle.items()):
                if monotonic() - since >= seconds:
                    del self._idle[connection]
                    connection.close()
