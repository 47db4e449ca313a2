"""The bus: publish and subscribe, for the messages of Celery that aren't jobs.

A message is a short-lived row on the first shard. NOTIFY only says that there is one, because its
payload is small, any role may send and read it, and it doesn't pass a pooler.

The bus carries remote control commands, their replies, monitoring events and Broadcast tasks. An
*urgent* message is published with a NOTIFY. Events aren't urgent, and their readers poll.

Each process has a reader thread for all its subscriptions, and a writer thread for the messages of
``send_soon``. Both run only while they have work.
"""

from __future__ import annotations

import atexit
import logging
import os
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sized
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import cache
from itertools import count
from time import monotonic, sleep
from typing import Any, Final

import psycopg
from celery.signals import worker_process_shutdown
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from kombu.utils import json

from ...conf import PgJobsSettings, first_shard, get_shards
from ...definitions.privacy.encryption import decrypt_arguments, encrypt_arguments
from ...store.celery.bus import CHANNEL, BusMessage, read_bus, write_bus
from ...store.connections.bounded import wait_for_notifications
from ...store.connections.lending import borrow_instead_of
from ...store.connections.outage_log import Outage
from ...store.connections.outages import is_unavailable
from ...store.connections.sessions import Session, SessionOptions, connect_separately
from ...store.connections.stateless import may_listen

logger: Final = logging.getLogger("django_pgjobs")

#: Seconds between a process's batches of writes.
_WRITE_EVERY: Final = 0.1

#: Seconds between the reader's polls, with and without LISTEN.
_POLL_EVERY: Final = 1.0
_POLL_WITHOUT_LISTEN_EVERY: Final = 0.2

#: Seconds between polls for urgent messages with LISTEN, which detect a dropped connection.
_POLL_URGENT_EVERY: Final = 10.0

#: Seconds for which an idle thread and its connection are kept. Celery's heartbeat, which is sent
#: every 2 seconds, keeps them alive.
_LINGER: Final = 3.0

#: How many messages may wait in memory. Any more are dropped.
_BACKLOG_AT_MOST: Final = 50_000

#: Numbers the messages that are sent in one transaction, to keep their order. The numbers wrap
#: around at the largest value of the integer column.
_positions: Final = count()
_LAST_POSITION: Final = 2**31 - 1


def bus_settings() -> PgJobsSettings:
    """Return the settings of the shard that has the bus."""
    return get_shards()[first_shard()].settings


def pack(message: Any, exchange: str, routing_key: str, *, is_urgent: bool = True) -> BusMessage:
    """Serialize a message. Encrypt it if the site encrypts: it may quote a task's arguments."""
    stored = {"message": json.dumps(message)}
    if bus_settings().uses_encryption:
        stored = encrypt_arguments(stored, ["message"], job_name=exchange, tenant_id=0)
    return BusMessage(exchange, routing_key or "", json.dumps(stored), is_urgent)


@contextmanager
def _connect() -> Iterator[psycopg.Connection[Any]]:
    alias = bus_settings().database
    with connections[alias].wrap_database_errors, closing(connect_separately(alias)) as connection:
        yield connection


def send(message: BusMessage) -> None:
    """Publish a message now, outside the caller's transaction. Raises Django's errors."""
    with _connect() as connection:
        write_bus(connection, [message])


def send_with(connection: BaseDatabaseWrapper, message: BusMessage) -> None:
    """Publish a message if and when a connection's transaction commits."""
    write_bus(connection, [message], after=next(_positions) % _LAST_POSITION)


def send_soon(message: BusMessage) -> None:
    """Publish a message with this process's next batch. Never blocks or raises."""
    writer = _writer(os.getpid())
    writer.backlog.append(message)
    writer.ensure_running()


class Subscription:
    """Receives an exchange's messages whose routing keys match a regular expression.

    Between ``open`` and ``close``, another thread passes them through ``amend``, adds them to
    ``inbox`` and calls ``wake``. With ``is_urgent``, every message comes with a notification.
    """

    def __init__(self, exchange: str, pattern: str, *, is_urgent: bool = False) -> None:
        self.is_urgent = is_urgent
        self.inbox: deque[dict[str, Any]] = deque(maxlen=_BACKLOG_AT_MOST)
        self.wake: Callable[[], None] = lambda: None
        self.amend: Callable[[Any], Any] = lambda message: message
        self._exchange = exchange
        self._pattern = pattern
        # The PostgreSQL snapshot of the last read. The next read returns what has committed since.
        self._since: str | None = None
        self._reader = _reader(os.getpid())

    @property
    def is_open(self) -> bool:
        """Whether more messages may arrive."""
        return self in self._reader.subscriptions

    def open(self) -> None:
        """Receive every message that is published after this returns. Raises Django's errors."""
        with _connect() as connection:
            self.read(connection)
        self._reader.subscriptions.add(self)
        self._reader.ensure_running()

    def close(self) -> None:
        """Stop receiving."""
        self._reader.subscriptions.discard(self)

    def read(self, connection: psycopg.Connection[Any]) -> None:
        """Fetch the new messages."""
        self._since, payloads = read_bus(connection, self._exchange, self._pattern, self._since)
        for payload in payloads:
            try:
                plain = decrypt_arguments(
                    json.loads(payload), job_name=self._exchange, tenant_id=0
                )
                self.inbox.append(self.amend(json.loads(plain["message"])))
            except Exception as error:
                logger.warning("Skipped an unreadable message to %s: %s", self._exchange, error)
        if payloads:
            self.wake()


class _OnDemandThread:
    """A thread that repeats a step. It and its connection exist only while ``work`` has items."""

    def __init__(self, work: Sized, *, listens: bool) -> None:
        self._work = work
        self._listens = listens
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None

    def ensure_running(self) -> None:
        """Start the thread if it has ended. Call this after adding work."""
        with self._lock:
            # Check whether the thread has ended. Under gevent, is_alive() would switch to another
            # greenlet in the middle of Celery's cold shutdown.
            if self._thread not in threading.enumerate():
                self._thread = threading.Thread(target=self._run, name="pgjobs-bus", daemon=True)
                self._thread.start()

    def _run(self) -> None:
        """Repeat ``_step`` on this thread's own session, until it has been idle for a while."""
        settings = bus_settings()
        worked_at = monotonic()
        alias = settings.database
        options = SessionOptions.from_settings(settings, listens=self._listens)
        if self._listens and settings.listen_database:
            alias = settings.listen_database
            options = replace(options, keeps_state=True)
        outage = Outage("Passing on Celery's events and commands failed")
        with closing(Session(alias, "pgjobs bus", options)) as session:
            while True:
                with self._lock:
                    if self._work:
                        worked_at = monotonic()
                    elif monotonic() - worked_at > _LINGER:
                        self._thread = None
                        return
                try:
                    self._step(session)
                    outage.end()
                except psycopg.Error as error:
                    session.note_error(error)
                    outage.note(error)
                    sleep(_POLL_EVERY)

    def _step(self, session: Session) -> None:
        raise NotImplementedError


class _Reader(_OnDemandThread):
    """Reads for all subscriptions of a process. After an outage, they catch up."""

    def __init__(self, pid: int) -> None:
        self.subscriptions: set[Subscription] = set()
        self._listening: psycopg.Connection[Any] | None = None
        #: The urgent subscriptions that have been read since the last notification.
        self._up_to_date: set[Subscription] = set()
        self._poll_at = 0.0
        super().__init__(self.subscriptions, listens=True)

    def _step(self, session: Session) -> None:
        """Wait for a notification or for the next poll, and then read the new messages."""
        connection = session.connection
        # Whether LISTEN is on, and no notification has arrived.
        is_quiet = False
        if not may_listen(connection):
            sleep(_POLL_WITHOUT_LISTEN_EVERY)
        elif connection is self._listening:
            is_quiet = not wait_for_notifications(connection, _POLL_EVERY)
        else:
            connection.execute(f"LISTEN {CHANNEL}")
            self._listening = connection
        # Skip the urgent subscriptions while no notification arrives, except for an occasional
        # poll. The other subscriptions are read in every step.
        if not is_quiet or monotonic() >= self._poll_at:
            self._up_to_date.clear()
            self._poll_at = monotonic() + _POLL_URGENT_EVERY
        for subscription in self.subscriptions - self._up_to_date:
            subscription.read(connection)
            if subscription.is_urgent:
                self._up_to_date.add(subscription)


class _Writer(_OnDemandThread):
    """Writes the backlog of a process in batches, and the rest of it when the process exits."""

    def __init__(self, pid: int) -> None:
        self.backlog: deque[BusMessage] = deque(maxlen=_BACKLOG_AT_MOST)
        self._writing = threading.Lock()
        self._pid = pid
        super().__init__(self.backlog, listens=False)
        atexit.register(self._write_rest)
        # The children of the prefork pool skip atexit.
        worker_process_shutdown.connect(lambda **kwargs: self._write_rest(), weak=False)

    def _step(self, session: Session) -> None:
        if self.backlog:
            with borrow_instead_of(session) as connection:
                self._write(connection)
        sleep(_WRITE_EVERY)

    def _write_rest(self) -> None:
        """Write the backlog when the process exits. A forked child leaves its parent's alone."""
        if self._pid == os.getpid() and (self.backlog or self._writing.locked()):
            with suppress(Error), _connect() as connection:
                self._write(connection)

    def _write(self, connection: psycopg.Connection[Any]) -> None:
        """Write the whole backlog. In an outage, put the messages back for the next try."""
        with self._writing:
            if batch := [self.backlog.popleft() for _ in range(len(self.backlog))]:
                try:
                    write_bus(connection, batch)
                except psycopg.Error as error:
                    if is_unavailable(error):
                        self.backlog.extendleft(reversed(batch))
                    raise


# Each process has its own reader and writer, cached by process id: threads don't survive a fork.
_reader: Final = cache(_Reader)
_writer: Final = cache(_Writer)
