"""Reuse the database sessions of handlers while a worker is busy, despite ``CONN_MAX_AGE = 0``.

Connecting costs several times as much as a small job. So before Django closes a handler's
connection, ``keep_session`` takes the libpq connection out of it and sends ``DISCARD ALL``. When
any thread of the process next connects with the same parameters, it gets that session in a new
psycopg connection. Django and the project's backend close and connect as usual, so they forget
what they have cached, set the time zone and role, and send ``connection_created``.

A pooler in transaction mode keeps no session for a client, so there is nothing to reset. The
connection to it is kept as it is, unless the job has tried to change its session.

A *wrapper* is Django's connection object, and a *session* is its connection as the server sees it.
The *driver* is our stand-in for the psycopg module, through which a wrapper connects.

Whenever a session is in doubt, it is closed and the next job opens a new one.
"""

from __future__ import annotations

import os
import re
import selectors
from collections import defaultdict, deque
from contextlib import suppress
from functools import lru_cache
from typing import Any, ClassVar, Final

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.adapt import AdaptersMap
from psycopg.pq import ExecStatus, TransactionStatus

from ....adapters.psycopg import REUSE, move_to_new_connection
from ....conf import get_settings, get_shards
from ....handler.timeouts import monotonic
from ....store.connections.inherited import track
from ....store.connections.poolers import is_in_transaction_mode
from ....store.connections.sessions import CONNECT_TIMEOUT
from ....store.monitoring.server import can_reset_session
from ..stopping.deadlines import Alarm, DeadlineWatch
from .keepalives import keep_alive
from .watch import watch_connection

#: Seconds between checks for idle sessions. A session is closed after one to two of them.
_SWEEP_EVERY: Final = 0.5

#: Seconds for which a session is reused. Changes to roles, passwords and DNS apply after that.
_MAX_AGE: Final = 60.0

#: Seconds that a session may be idle and still be reused without another round trip to test it.
_TRUSTED_FOR: Final = 0.1

#: Seconds to wait for the server to confirm a reset.
_RESET_WITHIN: Final = 1.0

#: What ``psycopg.connect()`` sets on a connection, besides the adapters.
_ATTRIBUTES: Final = ("autocommit", "cursor_factory", "prepare_threshold", "row_factory")

#: The parameters that PgBouncer can remember for a client. The server reports each change of them.
#: TimeZone is one too, but Django corrects that whenever it connects.
_REMEMBERED: Final = (
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "IntervalStyle",
    "search_path",
    "standard_conforming_strings",
)

#: Matches a SET of a name with a dot, and a set_config() of anything but a plain quoted name.
_SETS_CUSTOM_PARAMETER: Final = re.compile(
    r"""set(?:_config\s*\((?!\s*'\w+')|\s+(?:local\s+|session\s+)?"?\w+"?\.)"""
)


#: Matches the start of a statement whose effect on the session outlasts its transaction.
_SETS_STATE: Final = re.compile(
    # Some tools put a comment first.
    r"(?:\s|/\*.*?\*/|--[^\n]*\n)*+(?:set\s+(?!local\b|transaction\b|constraints\b)"
    r"|reset\b|listen\b|load\b|prepare\s+(?!transaction\b)"
    r"|create\s+(?:local\s+|global\s+)?temp(?:orary)?\b)",
    re.IGNORECASE | re.DOTALL,
)
#: Matches the same anywhere in a query: a session's advisory lock, a cursor WITH HOLD, or a
#: set_config() that isn't local.
_CALLS_FOR_STATE: Final = re.compile(
    r"\bpg_(?:try_)?advisory_lock(?:_shared)?\s*\("
    r"|\bwith hold\b"
    r"|\bset_config\s*\((?![^()]*,\s*true\s*\))"
)
_STATE_KEYWORDS: Final = ("advisory_lock", "with hold", "set_config")

#: How many queries ``is_stateless`` caches, and the most characters of each: 1 MB of ASCII.
_CACHED_QUERIES: Final = 256
_LONGEST_CACHED: Final = 4096


class _Session:
    """A server session, and the psycopg connection that currently wraps it."""

    _RESET: ClassVar[bytes] = b"DISCARD ALL"

    def __init__(self, connection: psycopg.Connection[Any], params: dict[str, Any]) -> None:
        self.connection = connection
        self.params = params
        self.idle_since = monotonic()
        self.expires_at = self.idle_since + _MAX_AGE
        self.is_kept_alive = False
        self._attributes = {name: getattr(connection, name) for name in _ATTRIBUTES}
        self._adapters = AdaptersMap(connection.adapters)

    def can_reset(self, wrapper: BaseDatabaseWrapper) -> bool:
        """Return whether a reset would undo all that the job has done to the session."""
        return True

    def start_reset(self) -> None:
        """Start resetting the session. Does not wait."""
        self._replace_connection()
        self._send_reset()

    def finish_reset(self) -> bool:
        """Wait for the reset, and return whether the session is as good as new."""
        return self._read_reset() and self._is_alive()

    def _replace_connection(self) -> None:
        # The old connection now looks closed to Django, and to any cursor that the job has kept.
        self.connection = move_to_new_connection(self.connection, AdaptersMap(self._adapters))
        # Register it, so that a forked child detaches from its socket.
        track(self.connection)
        for name, value in self._attributes.items():
            setattr(self.connection, name, value)
        self.idle_since = monotonic()

    def _is_alive(self) -> bool:
        if monotonic() - self.idle_since < _TRUSTED_FOR:
            return True
        # Test it with a second reset: a server that has vanished doesn't close its sockets.
        self._send_reset()
        return self._read_reset()

    def close(self) -> None:
        """End the session."""
        # Closing a socket with unread data resets it, which the server would log as an error.
        with suppress(psycopg.OperationalError):
            self.connection.pgconn.consume_input()
        self.connection.close()

    def _send_reset(self) -> None:
        self.connection.pgconn.send_query(self._RESET)

    def _read_reset(self) -> bool:
        """Read the reply to a reset. Return whether it came in time and is a success."""
        libpq = self.connection.pgconn
        libpq.consume_input()
        statuses = []
        while True:
            while libpq.is_busy():
                with selectors.DefaultSelector() as selector:
                    selector.register(libpq.socket, selectors.EVENT_READ)
                    if not selector.select(_RESET_WITHIN):
                        return False
                libpq.consume_input()
            if (result := libpq.get_result()) is None:
                break
            statuses.append(result.status)
        # This raises if the server has closed the session since it answered.
        libpq.consume_input()
        # Discard the notifications that were meant for the previous job.
        while libpq.notifies():
            pass
        return statuses in ([ExecStatus.COMMAND_OK], [ExecStatus.TUPLES_OK])


class _PoolerClient(_Session):
    """A connection to a pooler in transaction mode."""

    #: Only a test. DISCARD ALL would reset a session that other clients use.
    _RESET = b"SELECT"

    def __init__(self, connection: psycopg.Connection[Any], params: dict[str, Any]) -> None:
        super().__init__(connection, params)
        self._remembered = self._read_remembered()

    def can_reset(self, wrapper: BaseDatabaseWrapper) -> bool:
        """Return whether the job has left the session alone."""
        has_changed = getattr(wrapper, "pgjobs_changed_session", None) is self.connection
        return not has_changed and self._read_remembered() == self._remembered

    def start_reset(self) -> None:
        """Send nothing."""
        self._replace_connection()

    def finish_reset(self) -> bool:
        """Return whether the pooler is still there."""
        # This raises if it has closed the connection.
        self.connection.pgconn.consume_input()
        return self._is_alive()

    def _read_remembered(self) -> list[str | None]:
        return [self.connection.info.parameter_status(name) for name in _REMEMBERED]


class _IdleSessions:
    """The sessions that wait for a job. Whichever thread pops one owns it, so there is no lock."""

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Turn reuse off, without touching any session."""
        #: The timer thread that closes idle sessions. None while reuse is off.
        self.watch: DeadlineWatch | None = None
        self._by_alias = defaultdict[str, deque[_Session]](deque)
        self._is_sweep_scheduled = False

    def add(self, alias: str, session: _Session) -> None:
        """Keep a session until it is taken or has been idle for too long."""
        self._by_alias[alias].append(session)
        self._schedule_sweep()

    def take(self, alias: str, params: dict[str, Any]) -> _Session | None:
        """Take the most recently used session, so that surplus ones stay idle and get closed."""
        try:
            session = self._by_alias[alias].pop()
        except IndexError:
            return None
        with suppress(psycopg.OperationalError):
            if session.params == params and session.finish_reset():
                return session
        # The caller opens a new session, so close this one to keep at most one per thread.
        session.close()
        return None

    def close(self, *, idle_for: float = 0.0) -> None:
        """Close the sessions that have been idle for at least this many seconds."""
        for sessions in self._by_alias.copy().values():
            with suppress(IndexError):
                while monotonic() - sessions[0].idle_since >= idle_for:
                    sessions.popleft().close()

    def _schedule_sweep(self) -> None:
        if (watch := self.watch) is None:
            # The worker has stopped meanwhile.
            self.close()
        elif not self._is_sweep_scheduled:
            self._is_sweep_scheduled = True
            watch.add(monotonic() + _SWEEP_EVERY, Alarm(self._sweep))

    def _sweep(self) -> None:
        self._is_sweep_scheduled = False
        self.close(idle_for=_SWEEP_EVERY)
        if any(self._by_alias.copy().values()):
            self._schedule_sweep()


_idle: Final = _IdleSessions()
if hasattr(os, "register_at_fork"):
    # The sessions stay with the parent. forks.py detaches the child from their sockets.
    os.register_at_fork(after_in_child=_idle.forget)


class _Driver:
    """Replaces the psycopg module as ``Database`` of one Django connection.

    Attributes:
        session: The session in use, if it may serve another job.
    """

    def __init__(self, alias: str, *, is_watched: bool) -> None:
        self.session: _Session | None = None
        self._alias = alias
        self._is_watched = is_watched
        self._can_reset = True

    def __getattr__(self, name: str) -> Any:
        return getattr(psycopg, name)

    def connect(self, *args: Any, **params: Any) -> psycopg.Connection[Any]:
        """Like ``psycopg.connect``, but reuse an idle session if there is one."""
        self.session = None
        # A new psycopg connection would use the names of prepared statements again.
        is_pooled = is_in_transaction_mode(self._alias) and params.get("prepare_threshold") is None
        if args or _idle.watch is None or not (self._can_reset or is_pooled):
            return self._open(*args, **params)
        if session := _idle.take(self._alias, params):
            self.session = session
            if self._is_watched:
                watch_connection(session.connection, self._alias)
            return session.connection
        connection = self._open(**params)
        # A subclass or a tracing library's proxy would be lost in a reset.
        is_plain = type(connection) is psycopg.Connection
        try:
            self._can_reset = is_plain and self._can_reset and _can_reset(connection)
        except BaseException:
            connection.close()
            raise
        if self._can_reset:
            self.session = _Session(connection, params)
        elif is_plain and is_pooled:
            self.session = _PoolerClient(connection, params)
        return connection

    def _open(self, *args: Any, **params: Any) -> psycopg.Connection[Any]:
        """Open a new session. With ``is_watched``, notice when the server stops answering it."""
        if not self._is_watched:
            return psycopg.connect(*args, **params)
        if self._alias in get_shards():
            params.setdefault("connect_timeout", CONNECT_TIMEOUT)
        connection = psycopg.connect(*args, **params)
        # Django sets the time zone and the role before it sends connection_created.
        watch_connection(connection, self._alias)
        return connection


def install_driver(wrapper: BaseDatabaseWrapper, *, is_watched: bool = True) -> None:
    """Have a handler's Django connection open its sessions through this module.

    With ``is_watched``, it also gives up on a server that doesn't answer. See watch.py.
    """
    if getattr(wrapper, "Database", None) is psycopg and wrapper.vendor == "postgresql":
        wrapper.Database = _Driver(wrapper.alias, is_watched=is_watched)  # type: ignore[attr-defined]


def _can_reset(connection: psycopg.Connection[Any]) -> bool:
    autocommit = connection.autocommit
    connection.autocommit = True
    can_reset = can_reset_session(connection, pid=connection.info.backend_pid)
    connection.autocommit = autocommit
    return can_reset


def start_reusing_sessions(watch: DeadlineWatch) -> None:
    """Reuse sessions if the settings allow it. The timer thread ``watch`` closes the idle ones."""
    stop_reusing_sessions()
    # REUSE.holds: this version of psycopg has the internals that reuse needs.
    if get_settings().reuse_connections and REUSE.holds:
        _idle.watch = watch


def stop_reusing_sessions() -> None:
    """Close the idle sessions, and keep no more."""
    _idle.watch = None
    _idle.close()
    _idle.forget()


def close_idle_sessions() -> None:
    """Close the sessions that no job is using."""
    _idle.close()


def keep_session(wrapper: BaseDatabaseWrapper) -> bool:
    """Close a connection after a job, but keep its session. Return False if it can't be reused."""
    # Without the timer thread, reuse is off.
    if _idle.watch is None or wrapper.settings_dict["CONN_MAX_AGE"] != 0:
        return False
    install_driver(wrapper)
    return recycle_session(wrapper)


def recycle_session(wrapper: BaseDatabaseWrapper) -> bool:
    """Close a connection and keep its session, whatever its ``CONN_MAX_AGE``.

    Return False, and leave the connection open, if the session can't be reused.
    """
    driver = getattr(wrapper, "Database", None)
    if not isinstance(driver, _Driver):
        # Only a session that the driver has opened is kept: a connection pool owns the others.
        return False
    session = driver.session
    driver.session = None
    if session is None or session.connection is not wrapper.connection:
        # Reuse was forbidden, or Django no longer uses this session.
        return False
    is_in_transaction = session.connection.pgconn.transaction_status != TransactionStatus.IDLE
    if is_in_transaction or monotonic() >= session.expires_at or not session.can_reset(wrapper):
        return False
    try:
        session.start_reset()
    except psycopg.OperationalError:
        session.close()
        wrapper.close()
    else:
        wrapper.close()
        _idle.add(wrapper.alias, session)
    return True


def keep_alive_once(wrapper: BaseDatabaseWrapper) -> None:
    """Like ``keep_alive``, but skip a reused session whose socket already has the option."""
    driver = getattr(wrapper, "Database", None)
    session = driver.session if isinstance(driver, _Driver) else None
    if session is None or session.connection is not wrapper.connection:
        keep_alive(wrapper)
    elif not session.is_kept_alive:
        keep_alive(wrapper)
        session.is_kept_alive = True


def forbid_reuse(wrapper: BaseDatabaseWrapper) -> None:
    """Have a connection's current session closed after its job. Safe in any thread."""
    if isinstance(driver := getattr(wrapper, "Database", None), _Driver):
        driver.session = None


# Recognize the queries after which a session must not serve another job.


def sets_custom_parameter(query: str) -> bool:
    """Return whether a query may set a custom parameter, such as ``app.tenant_id``.

    ``DISCARD ALL`` doesn't remove such a parameter. It then reads as an empty string instead of
    NULL, which a row-level security policy may treat differently.
    """
    return _SETS_CUSTOM_PARAMETER.search(query.lower()) is not None


def changes_session_state(query: str) -> bool:
    """Return whether a query changes session state that outlives its transaction."""
    if any(_SETS_STATE.match(part) for part in query.split(";")):
        return True
    folded = query.lower()
    # Looking for the words first is ten times faster than the regular expression.
    if not any(word in folded for word in _STATE_KEYWORDS):
        return False
    return _CALLS_FOR_STATE.search(folded) is not None


def is_stateless(query: str, params: object) -> bool:
    """Return whether a query neither sets a custom parameter nor changes the session's state.

    Like psycopg, this caches only short queries with parameters. One without parameters has its
    values in its text, which may be a secret and is unlikely to repeat.
    """
    # A subclass of str may be unhashable, or refer to other data.
    if params is not None and type(query) is str and len(query) <= _LONGEST_CACHED:
        return _is_stateless_cached(query)
    return _is_stateless(query)


def _is_stateless(query: str) -> bool:
    return not (sets_custom_parameter(query) or changes_session_state(query))


_is_stateless_cached: Final = lru_cache(_CACHED_QUERIES)(_is_stateless)
