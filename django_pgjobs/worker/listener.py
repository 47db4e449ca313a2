"""Listener: receive the notifications that wake a worker.

The heartbeat is idle nearly all the time, so it spends its pauses listening on its connection. The
listener's thread connects only if that can't work: with ``LISTEN_DATABASE``, or behind a pooler.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import sql

from ..store.connections.bounded import wait_for_notifications
from ..store.connections.poolers import note_polling
from ..store.connections.sessions import Session
from ..store.connections.stateless import may_listen
from .service_thread import ServiceThread

#: Seconds that a thread waits for a notification before it checks whether to stop.
_LONGEST_WAIT: Final = 0.25

#: Seconds between checks that a connection is still alive, or is still behind a pooler.
_CHECK_EVERY: Final = 30.0

#: Seconds that a stopping worker waits for the thread.
_STOP_TIMEOUT: Final = 2.0


class Listener(ServiceThread):
    """Calls ``wake`` with the queue of each notification on ``channel``.

    ``wake`` must not block. It is also called with an empty name after each (re)connect, because
    notifications may have been missed. A listening connection never stays in a transaction: that
    would fill up the server's notification queue.

    Args:
        session: The thread's own connection.
        uses_heartbeat_connection: Whether the heartbeat will listen on its connection, by calling
            ``listen_on``.
    """

    def __init__(
        self,
        *,
        session: Session,
        channel: str,
        wake: Callable[[str], None],
        random: Random,
        uses_heartbeat_connection: bool,
    ) -> None:
        super().__init__(
            "pgjobs-listener",
            session=session,
            failure_message="Listening failed, will retry",
            random=random,
        )
        self._wake = wake
        self._uses_heartbeat_connection = uses_heartbeat_connection
        self._own_receiver = _Receiver(channel, wake)
        # The receiver for the heartbeat's connection.
        self._heartbeat_receiver = _Receiver(channel, wake)

    def stop(self, *, timeout: float = _STOP_TIMEOUT) -> None:
        """Stop the thread."""
        super().stop(timeout=timeout)

    def listen_on(self, connection: psycopg.Connection[Any], seconds: float) -> bool:
        """Listen in the calling thread for at most ``seconds``. Return False if it can't."""
        self._uses_heartbeat_connection = may_listen(connection)
        if not self._uses_heartbeat_connection or self._stopping.is_set():
            return False
        note_polling(self._session.alias, polls=False)
        self._heartbeat_receiver.receive(connection, min(seconds, _LONGEST_WAIT))
        return True

    def _step(self) -> None:
        if self._uses_heartbeat_connection:
            # The heartbeat listens on its connection, so this thread needs none.
            self._session.close()
            self._stopping.wait(_LONGEST_WAIT)
        elif not may_listen(self._session.connection):
            # Behind a pooler, poll and try again later: a new connection may get a dedicated
            # server session, where LISTEN works. The heartbeat can't reconnect to find out,
            # because a full pooler might not give it another connection.
            self._session.close()
            note_polling(self._session.alias, polls=True)
            self._wake("")
            self._stopping.wait(_CHECK_EVERY)
        else:
            note_polling(self._session.alias, polls=False)
            self._own_receiver.receive(self._session.connection, _LONGEST_WAIT)


class _Receiver:
    """Listens on the successive connections of one thread."""

    def __init__(self, channel: str, wake: Callable[[str], None]) -> None:
        self._channel = channel
        self._wake = wake
        self._listening: psycopg.Connection[Any] | None = None
        self._check_at = 0.0

    def receive(self, connection: psycopg.Connection[Any], seconds: float) -> None:
        """Pass on the notifications that have arrived, or wait up to ``seconds`` for one."""
        if connection is not self._listening:
            connection.execute(sql.SQL("LISTEN {}").format(sql.Identifier(self._channel)))
            self._listening = connection
            self._check_at = monotonic() + _CHECK_EVERY
            self._wake("")
        elif monotonic() >= self._check_at:
            # This detects a connection that was dropped silently, or that has lost its session.
            # FOR UPDATE keeps a read/write-splitting proxy from sending it to a standby.
            channels = connection.execute("SELECT * FROM pg_listening_channels() FOR UPDATE")
            if (self._channel,) not in channels.fetchall():
                connection.close()
                return
            self._check_at = monotonic() + _CHECK_EVERY
        for queue in wait_for_notifications(connection, seconds):
            self._wake(queue)
