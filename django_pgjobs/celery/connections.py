"""Database connections for sending and starting tasks, besides the caller's own.

There are three sources:

- *Kept* connections belong to one thread, such as that of a worker's child process, and stay open
  from task to task.
- *Shared* connections are a small pool for all other threads of a process.
- *Sender* threads run queries for a caller that can't: a coroutine, or code that has to write
  outside its own open transaction.

Kept and shared connections are *clean*: they run only our statements, so no task can have changed
their state. bookkeeping.py decides when to use one.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from contextvars import copy_context
from functools import cache
from itertools import count, islice
from time import monotonic, sleep
from typing import Any, Final, TypeVar

from django.db import close_old_connections, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from ..adapters.asgiref import CALLER, find_sync_caller
from ..adapters.django_tests import is_test_run
from ..conf import get_shards
from ..handler.context import running_job
from ..handler.persistence import retry_through_outage, retry_write
from ..store.connections.poolers import is_direct

T = TypeVar("T")

#: Seconds that a kept connection may be idle before it is tested.
_TEST_AFTER_IDLE_SECONDS: Final = 1.0

#: How many threads send the tasks that can't use their caller's connection.
_SENDER_THREADS: Final = 4
_SENDER_NAME: Final = "pgjobs-celery"

#: The retry policy that only replaces a stale connection.
ONE_RETRY: Final = {"max_retries": 1}

SHARED_AT_MOST: Final = 4

#: Seconds after which a caller stops waiting and opens another connection. Those in use may all
#: be waiting for a lock that the caller's own transaction holds.
_LONGEST_WAIT: Final = 2.0

#: Seconds that a connection may be idle. It is closed within twice this time, which is less than
#: the five seconds for which DROP DATABASE waits for other sessions.
_LINGER: Final = 2.0


class _KeptConnections(threading.local):
    """The connections that a worker's child process keeps open, and when each was last used."""

    def __init__(self) -> None:
        self.pid: int | None = None
        self.by_alias: dict[str, tuple[BaseDatabaseWrapper, float]] = {}


class _SharedConnections:
    """A few connections that all threads and greenlets of a process take turns on."""

    def __init__(self, alias: str) -> None:
        self._alias = alias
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
        connection = _new_connection(self._alias)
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


_kept: Final = _KeptConnections()

#: By process id and alias. A forked child neither uses nor closes its parent's.
_shared_by_process: Final[dict[tuple[int, str], _SharedConnections]] = {}


def start_keeping_connections() -> None:
    """Make this thread keep a connection open to each database, for ``kept_connection``.

    With ``CONN_MAX_AGE = 0``, even a task that runs no query would otherwise have to connect.
    """
    _kept.pid = os.getpid()


def has_kept_connections() -> bool:
    """Return whether this thread has called ``start_keeping_connections`` in this process."""
    return _kept.pid == os.getpid()


def close_kept_connections() -> None:
    """Close this thread's kept connections."""
    for connection, _ in _kept.by_alias.values():
        connection.close()


def kept_connection(alias: str) -> BaseDatabaseWrapper:
    """Return this thread's kept connection, or Django's own if it keeps none."""
    if not has_kept_connections():
        return connections[alias]
    now = monotonic()
    connection, used_at = _kept.by_alias.get(alias) or (_new_connection(alias), now)
    if connection.in_atomic_block:
        return connection
    may_be_broken = connection.errors_occurred or now - used_at > _TEST_AFTER_IDLE_SECONDS
    if connection.connection is not None and may_be_broken and not connection.is_usable():
        connection.close()
    connection.errors_occurred = False
    _kept.by_alias[alias] = connection, now
    return connection


def _new_connection(alias: str) -> BaseDatabaseWrapper:
    """Return a new autocommit connection, outside Django's pool. It connects on first use."""
    connection = connections.create_connection(alias)
    options = {**connection.settings_dict["OPTIONS"], "pool": None}
    if get_shards()[alias].settings.keeps_state:
        # The session lasts from one statement to the next, so prepared statements can be used.
        options["prepare_threshold"] = 1
        _prepare_only_if_direct(connection)
    connection.settings_dict = {**connection.settings_dict, "OPTIONS": options, "AUTOCOMMIT": True}
    return connection


def _prepare_only_if_direct(wrapper: BaseDatabaseWrapper) -> None:
    """Turn off prepared statements whenever the connection turns out to go through a pooler.

    This is checked on each connect, before the receivers of ``connection_created`` run queries.
    """
    initialize = wrapper.init_connection_state

    def check_and_initialize() -> None:
        if not is_direct(wrapper.connection):
            wrapper.connection.prepare_threshold = None
        initialize()

    wrapper.init_connection_state = check_and_initialize  # type: ignore[method-assign]


def clean_connection(alias: str) -> AbstractContextManager[BaseDatabaseWrapper]:
    """Lend a connection that runs only our statements."""
    if has_kept_connections():
        return _borrow_kept(alias)
    if is_test_run():
        # The runner changes the settings, and copies and drops databases.
        return closing(_new_connection(alias))
    return _get_shared_connections(os.getpid(), alias).borrow()


@contextmanager
def _borrow_kept(alias: str) -> Iterator[BaseDatabaseWrapper]:
    """Lend this thread's kept connection, and discard it after any exception."""
    connection = kept_connection(alias)
    try:
        yield connection
    except BaseException:
        # A soft time limit can interrupt our statements too, which leaves the connection unusable.
        _kept.by_alias.pop(alias, None)
        connection.close()
        raise


def _get_shared_connections(pid: int, alias: str) -> _SharedConnections:
    # Not functools.cache, which would give each of several first callers its own.
    key = pid, alias
    if existing := _shared_by_process.get(key):
        return existing
    return _shared_by_process.setdefault(key, _SharedConnections(alias))


@contextmanager
def closing_new_connections() -> Iterator[None]:
    """Close Django's connections to the shards after a block, if the block has opened them."""
    shard_connections = [connections[alias] for alias in get_shards()]
    unused = [connection for connection in shard_connections if connection.connection is None]
    try:
        yield
    finally:
        for connection in unused:
            connection.close()


def call_retrying(function: Callable[[], T], policy: Mapping[str, Any]) -> T:
    """Call a function again after an outage. Outside a job, follow one of Celery's policies."""
    if (context := running_job()) is not None:
        return retry_through_outage(context, function)
    growing = count(policy.get("interval_start", 0), policy.get("interval_step", 0.2))
    pauses = (min(pause, policy.get("interval_max", 1)) for pause in growing)
    return retry_write(function, islice(pauses, policy.get("max_retries")))


def is_in_test(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a connection is in a TestCase's transaction, or borrows one that is."""
    blocks = getattr(connection, "_lender", connection).atomic_blocks
    return any(getattr(block, "_from_testcase", False) for block in blocks)


def is_in_hub() -> bool:
    """Return whether this is the event loop of gevent or eventlet, which can't wait."""
    greenlet = sys.modules.get("greenlet")
    # A hub is never a thread's first greenlet, and asking for it there would create one.
    if greenlet is None or (current := greenlet.getcurrent()).parent is None:
        return False
    gevent = sys.modules.get("gevent.hub")
    eventlet = sys.modules.get("eventlet.hubs")
    if gevent and isinstance(current, gevent.Hub):
        return True
    return bool(eventlet and current is eventlet.get_hub().greenlet)


def call_blocking(function: Callable[[], T]) -> T:
    """Call a function that runs queries. From a coroutine, they commit in another thread."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        # In tests, use the thread that has called async_to_sync() and has the test's transaction.
        # In production that could deadlock, because the thread may be waiting for this loop.
        if is_test_run() and CALLER.holds and (caller := find_sync_caller()):
            result: T = caller.submit(copy_context().run, function).result()
            return result
        return call_in_thread(function)
    return function()


def call_in_thread(function: Callable[[], T]) -> T:
    """Call a function outside this thread's transactions, and wait for it."""

    def call() -> T:
        close_old_connections()
        try:
            return function()
        finally:
            close_old_connections()

    return _senders(os.getpid()).submit(copy_context().run, call).result()


def is_sender_thread() -> bool:
    """Return whether this is a thread of ``call_in_thread``."""
    return threading.current_thread().name.startswith(f"{_SENDER_NAME}_")


# By process, because the threads of an executor don't survive a fork.
@cache
def _senders(pid: int) -> ThreadPoolExecutor:
    return ThreadPoolExecutor(_SENDER_THREADS, thread_name_prefix=_SENDER_NAME)
