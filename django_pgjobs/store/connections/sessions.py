"""Database sessions for workers and maintenance: their own psycopg connections, not Django's."""

from __future__ import annotations

import os
import secrets
import socket
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, Self

import psycopg
from django.db import connections
from psycopg.pq import TransactionStatus
from psycopg.pq.abc import PGconn

from ...adapters.psycopg import take_libpq
from ...conf import PgJobsSettings, get_shards
from ..copies.environment import explain_environment_mismatch
from ..copies.origin import may_store_origin, store_origin
from .backends import open_through_backend
from .bounded import BoundedConnection
from .inherited import track
from .intervals import IntervalLoader
from .outages import LOST_STATE, is_transient, is_unavailable
from .poolers import PROBE_TIMEOUT, find_reset_session, has_own_session
from .stateless import (
    ListeningConnection,
    StatelessConnection,
    StatelessCursor,
    settings_statement,
)

#: Seconds to wait for a new connection.
CONNECT_TIMEOUT: Final = 10

#: How long the server keeps the locks of a client that has frozen between two of our statements.
IDLE_IN_TRANSACTION: Final = "60s"

#: Parameters of libpq: detect a dead peer within about 20 s instead of hours. The project's
#: OPTIONS take precedence.
_LIVENESS: Final = {
    "connect_timeout": CONNECT_TIMEOUT,
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "keepalives_count": 2,
    "tcp_user_timeout": 20_000,
}

#: Server settings of every session.
_SETTINGS: Final = {
    "idle_in_transaction_session_timeout": IDLE_IN_TRANSACTION,
    # The listener and an idle finisher send nothing for hours.
    "idle_session_timeout": "0",
    # A row locked by another session, such as an operator's open transaction, may delay only its
    # own job. Our own statements hold their locks for much less than this.
    "lock_timeout": "250ms",
    # A claim that is not durable could be made twice with one fence token after a crash.
    "synchronous_commit": "on",
    # Compiling takes longer than any statement here.
    "jit": "off",
    # A worker that starts while the queue is empty prepares its statements on an empty table,
    # where reading all of it is the best plan, and would keep that plan when the queue fills.
    "enable_seqscan": "off",
    # A bitmap scan rereads the entries of deleted rows every time; an index scan marks them dead.
    "enable_bitmapscan": "off",
    # Planning a claim takes ten times as long as running it, and does not improve the plan: each
    # of these statements has one good plan, whatever its parameters.
    "plan_cache_mode": "force_generic_plan",
}

_TRANSACTION_TIMEOUT_MIN_VERSION: Final = 17_00_00

#: The response timeout, as a multiple of the statement timeout.
RESPONSE_FACTOR: Final = 1.5


def new_process_id() -> str:
    """Return an id that is unique to this start of a process: host, process id, random part."""
    return f"{socket.gethostname()[:100]}:{os.getpid()}:{secrets.token_hex(4)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionOptions:
    """Options of the connections of workers and maintenance.

    Attributes:
        keeps_state: whether to keep session state, such as prepared statements, unless a pooler
            may share the server session between clients.
        listens: whether to look for a session that allows LISTEN, if it is behind a pooler.
        statement_timeout: the server's timeout for each statement.
        response_timeout: how long to wait for a response before the connection is closed.
    """

    keeps_state: bool = True
    listens: bool = False
    statement_timeout: timedelta = timedelta(seconds=30)
    response_timeout: timedelta = timedelta(seconds=45)

    @classmethod
    def from_settings(
        cls,
        settings: PgJobsSettings,
        *,
        longest_response: timedelta | None = None,
        listens: bool = False,
    ) -> Self:
        """Read the options from the settings. ``longest_response`` caps the response timeout."""
        response_timeout = settings.statement_timeout * RESPONSE_FACTOR
        return cls(
            keeps_state=settings.keeps_state,
            listens=listens,
            statement_timeout=settings.statement_timeout,
            response_timeout=min(response_timeout, longest_response or response_timeout),
        )


#: For connections that keep session state if they can.
DIRECT: Final = SessionOptions()


class Session:
    """A connection that is opened on demand, and reopened after it breaks.

    It uses autocommit, at READ COMMITTED whatever the role's default is. Threads that share a
    session must hold its ``lock`` while they use ``connection``.

    Args:
        alias: the database alias to connect to.
        purpose: shown in ``pg_stat_activity.application_name``.
        options: its timeouts, and whether it may keep session state.
    """

    def __init__(self, alias: str, purpose: str, options: SessionOptions = DIRECT) -> None:
        self.alias = alias
        self.lock = threading.RLock()
        self._purpose = purpose
        self._options = options
        self._connection: BoundedConnection | None = None

    @property
    def connection(self) -> psycopg.Connection[Any]:
        """The connection, reopened if it is closed or broken.

        Raises:
            psycopg.OperationalError: the server cannot be reached.
        """
        if self._connection is None or self._connection.closed:
            self._connection = self._connect()
            track(self._connection)
        return self._connection

    @property
    def round_trip(self) -> float:
        """The latency of the current connection in seconds, or 0 while it is unknown."""
        return self._connection.round_trip if self._connection else 0.0

    def note_error(self, error: psycopg.Error) -> None:
        """Close the connection if a new one might not have this error."""
        with self.lock:
            connection = self._connection
            if connection is None or connection.closed:
                return
            is_idle = connection.info.transaction_status == TransactionStatus.IDLE
            # After a failover, reconnecting may reach the new primary.
            if is_unavailable(error) or isinstance(error, LOST_STATE) or not is_idle:
                self.close()

    def close(self) -> None:
        """Close the connection if there is one. It may be opened again."""
        with self.lock:
            connection = self._connection
            self._connection = None
            if connection is not None:
                connection.close()

    def _connect(self) -> BoundedConnection:
        return connect(self.alias, self._purpose, self._options)


class EnvironmentSession(Session):
    """A session for claiming or scheduling jobs, which refuses another environment's database.

    An example is a copy of production on staging. Such a database is treated as unreachable. Each
    new connection is checked, because the check at startup misses a database that was down then,
    or is later replaced by a copy. A database that passes is recorded as the origin of its jobs.
    """

    def __init__(self, settings: PgJobsSettings, purpose: str) -> None:
        super().__init__(settings.database, purpose, SessionOptions.from_settings(settings))
        self._environment = settings.environment

    def _connect(self) -> BoundedConnection:
        connection = super()._connect()
        try:
            self._check(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _check(self, connection: BoundedConnection) -> None:
        if problem := explain_environment_mismatch(connection, self.alias, self._environment):
            raise psycopg.OperationalError(problem)
        try:
            if may_store_origin(connection):
                store_origin(connection)
        except psycopg.Error as error:
            # Another process is writing the row, or the database is read-only. Jobs must not wait
            # for the former, and after the latter the session connects again.
            if connection.closed or not is_transient(error):
                raise


def connect(alias: str, purpose: str, options: SessionOptions = DIRECT) -> BoundedConnection:
    """Open an autocommit connection. The arguments are those of ``Session``.

    Raises:
        psycopg.OperationalError: the server cannot be reached.
    """
    database_options = connections[alias].settings_dict["OPTIONS"]
    role = database_options.get("assume_role")
    milliseconds = int(options.statement_timeout / timedelta(milliseconds=1))
    settings = _SETTINGS | {"statement_timeout": str(milliseconds)}
    connection = _open(alias, purpose, options)
    if connection.info.server_version >= _TRANSACTION_TIMEOUT_MIN_VERSION:
        # The other two timeouts bound our transactions, and a reindex needs longer.
        settings["transaction_timeout"] = "0"
    if isinstance(connection, StatelessConnection):
        connection.cursor_factory = StatelessCursor
        connection.settings = ({"role": role} if role else {}) | settings
    else:
        # Each statement is executed many times: prepare it at once. Django's default is never.
        connection.prepare_threshold = database_options.get("prepare_threshold") or 1
        _configure_session(connection, settings, role)
    return connection


def connect_separately(alias: str) -> BoundedConnection:
    """Open a separate connection, for a query that can't run in a handler's transaction."""
    options = SessionOptions.from_settings(get_shards()[alias].settings)
    return connect(alias, "pgjobs inquiry", options)


def _open(alias: str, purpose: str, options: SessionOptions) -> BoundedConnection:
    """Open a connection of the class that suits the way in which the server is reached.

    It is a plain ``BoundedConnection`` if it has its own server session and may keep state there.
    Otherwise it is a ``StatelessConnection``, which sends its settings with each statement. If the
    options ask for LISTEN, look for a *reset session*: one that the pooler cleans when its client
    disconnects. If there is one, return a ``ListeningConnection`` to it.
    """

    def open_bare(timeout: float = PROBE_TIMEOUT) -> BoundedConnection:
        libpq = open_through_backend(alias, name=purpose[:63], defaults=_LIVENESS)
        return _wrap(BoundedConnection, libpq, timeout)

    connection = open_bare(options.response_timeout.total_seconds())
    try:
        if options.keeps_state and has_own_session(connection, alias, open_bare):
            return connection
        needs_reset_session = options.keeps_state and options.listens
        reset_session = find_reset_session(connection, open_bare) if needs_reset_session else None
    except BaseException:
        connection.close()
        raise
    if reset_session is None:
        return _wrap(StatelessConnection, take_libpq(connection), connection.response_timeout)
    connection.close()
    return _wrap(ListeningConnection, take_libpq(reset_session), connection.response_timeout)


def _wrap(
    connection_class: type[BoundedConnection], libpq: PGconn, timeout: float
) -> BoundedConnection:
    connection = connection_class(libpq)
    connection.adapters.register_loader("interval", IntervalLoader)
    connection.prepare_threshold = None
    connection.response_timeout = timeout
    connection.autocommit = True
    connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
    # Setting autocommit and the isolation level counted as a response, although nothing was sent.
    connection.round_trip = 0.0
    return connection


def _configure_session(
    connection: BoundedConnection, settings: Mapping[str, str], role: str | None
) -> None:
    try:
        if role:
            connection.execute(psycopg.sql.SQL("SET ROLE {}").format(psycopg.sql.Identifier(role)))
        connection.execute(
            "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED"
        )
        connection.execute(*settings_statement(settings, is_local=False))
    except BaseException:
        connection.close()
        raise
