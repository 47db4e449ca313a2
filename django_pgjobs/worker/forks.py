"""Fork safety: make a child that a handler forks behave like an ordinary Python process.

A fork copies the whole worker, but only the thread that forked. Without these hooks the child
would ignore SIGTERM, so that ``multiprocessing.Pool`` could never end. It would also share the
worker's database sessions, and could wait forever for a lock or a thread that it doesn't have.

Programs started with ``subprocess`` or the ``spawn`` and ``forkserver`` start methods need none of
this: exec resets signal handlers, and our descriptors aren't inheritable.
"""

from __future__ import annotations

import concurrent.futures.thread
import logging
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache
from io import BufferedWriter
from multiprocessing.connection import Connection
from socket import socket
from typing import Any, Final
from weakref import WeakSet

import psycopg
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from ..store.connections.inherited import detach, track, tracked
from .process_changes import register_undo
from .run.stopping.starters import executor_processes

#: The signals that a worker, or the web server around it, handles in order to shut down.
_SIGNALS: Final = [
    number
    for number in signal.Signals
    if number.name in {"SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT"}
]

#: The signal handlers that a child must not keep. Those that a job installs are inherited.
#: There is one list for each call of ``isolate_forks`` that is in effect.
_parent_handlers: Final[list[Sequence[object]]] = []

#: The parent's connections and pools. Their destructors must not run in the child.
_inherited_objects: Final[list[object]] = []

#: The pipe ends and sockets that each fork closes.
_ends_to_close: Final[WeakSet[Connection | socket]] = WeakSet()


class _ForkState(threading.local):
    """The state of this thread's fork, between the hooks."""

    mask: Iterable[int] = ()
    connections: Iterable[psycopg.Connection[Any]] = ()


_fork_state: Final = _ForkState()


def isolate_forks() -> None:
    """Keep this process's forks from using its current signal handlers and database sessions.

    Call it again after installing other signal handlers.
    """
    handlers = list(filter(callable, map(signal.getsignal, _SIGNALS)))
    _parent_handlers.append(handlers)
    register_undo(_parent_handlers.remove, handlers)
    _register_hooks()


def close_in_forks(*ends: Connection | socket) -> None:
    """Close these pipe ends and sockets in each fork.

    A fork's open copies would hide this process's death from the peers at the other end.
    """
    _ends_to_close.update(ends)


def _close_copies() -> None:
    for end in list(_ends_to_close):
        end.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_copies)


def terminate_children() -> None:
    """Terminate the child processes that a normal exit would end.

    Otherwise they would keep working on jobs that have been requeued.
    """
    for child in multiprocessing.active_children():
        if child.daemon or child in executor_processes:
            child.terminate()


@cache
def _register_hooks() -> None:
    if hasattr(os, "register_at_fork"):
        connection_created.connect(_track, weak=False)
        os.register_at_fork(
            before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child
        )


def _track(connection: BaseDatabaseWrapper, **kwargs: Any) -> None:
    if isinstance(connection.connection, psycopg.Connection):
        track(connection.connection)


def _before_fork() -> None:
    # The parent may terminate the child at once. That signal has to wait for the default handler.
    _fork_state.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    # The child drops the other threads' objects before its hooks run, but not their sockets.
    _fork_state.connections = tracked()


def _after_fork() -> None:
    """Undo ``_before_fork``, in both the parent and the child."""
    _fork_state.connections = ()
    signal.pthread_sigmask(signal.SIG_SETMASK, _fork_state.mask)


def _after_fork_in_child() -> None:
    try:
        # Python can't remove a fork hook, so this also runs after isolate_forks() is undone.
        if not _parent_handlers:
            return
        _reset_signals()
        unlock_streams()
        _forget_threads()
        _forget_connections()
    finally:
        _after_fork()


def _reset_signals() -> None:
    for number in _SIGNALS:
        if any(signal.getsignal(number) in handlers for handlers in _parent_handlers):
            default = signal.default_int_handler if number is signal.SIGINT else signal.SIG_DFL
            signal.signal(number, default)
    # A web server would read the child's signals from this descriptor and take them for its own.
    signal.set_wakeup_fd(-1)


def unlock_streams() -> None:
    """Give the output and log streams new locks, and drop what the parent has yet to write.

    Another thread holds a stream's lock for the whole of a write. Python resets the locks of log
    handlers after a fork, but not these, and multiprocessing flushes the streams at exit.
    """
    loggers = [logging.root, *logging.root.manager.loggerDict.values()]
    handlers = [handler for logger in loggers for handler in getattr(logger, "handlers", ())]
    log_streams = [getattr(handler, "stream", None) for handler in handlers]
    for stream in (sys.stdout, sys.stderr, *log_streams):
        # The stream may be closed.
        with suppress(OSError, ValueError):
            buffer = getattr(stream, "buffer", None)
            if type(buffer) is BufferedWriter and not buffer.closed:
                BufferedWriter.__init__(buffer, buffer.raw)


def _forget_threads() -> None:
    """Forget the executor threads that async handlers use."""
    # Forked from such a thread, the child would join itself at exit and fail. Newer versions of
    # Python clear this themselves.
    getattr(concurrent.futures.thread, "_threads_queues", {}).clear()


def _forget_connections() -> None:
    """Detach from the parent's sessions, so that Django connects again on the next query."""
    inherited = list(_fork_state.connections)
    for wrapper in connections.all(initialized_only=True):
        if isinstance(wrapper.connection, psycopg.Connection):
            inherited.append(wrapper.connection)
            wrapper.connection = None
            # The transaction stays with the parent.
            wrapper.in_atomic_block = wrapper.closed_in_transaction = False
            wrapper.needs_rollback = False
            wrapper.savepoint_ids = []
            wrapper.atomic_blocks = []
            # This drops the commit hooks, and what a custom backend remembers of the session.
            wrapper.close()
    detach(inherited)
    _inherited_objects.extend(inherited)
    # Django shares its connection pools between threads, in an attribute of the class.
    backend = sys.modules.get("django.db.backends.postgresql.base")
    if backend is not None:
        pools = backend.DatabaseWrapper._connection_pools
        _inherited_objects.extend(pools.values())
        pools.clear()
