"""Find out whether a connection may keep state, such as prepared statements, in its session.

A pooler such as PgBouncer in transaction mode shares a server session (a *backend*) among its
clients, so any state that one client leaves there reaches the others. The checks here leave none.

One query detects a pooler, because it gives its clients a made-up process id. But a pooler doesn't
tell its mode. We *probe* for the mode by reading the backend's process id on two connections in
turn. If they share a backend, the pooler is in transaction mode. If they don't, that proves
nothing, because one address may lead to several poolers.

So behind a pooler, we set parameters and prepare statements only if ``SESSION_POOLING`` says that
it is safe. ``LISTEN`` is also allowed in a *reset session*: a backend that we have seen the pooler
clean with ``DISCARD ALL`` when its client disconnected. A pooler that cleans it while the client
is still connected doesn't qualify, because that would drop the ``LISTEN``.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import cache
from time import monotonic, sleep
from typing import Any, Final

import psycopg

from ...conf import get_settings, get_shards
from ..execute import Executor, fetch_value
from .bounded import BoundedConnection
from .outages import outages_as_operational

logger = logging.getLogger("django_pgjobs")

_Opener = Callable[[], BoundedConnection]

#: The order in which two connections read their backend's process id. It is irregular, so that no
#: rotation of a pool matches it, and long, because a busy pool can match each step by chance.
_PROBE_ORDER: Final = "011010011001011010010110"

#: Seconds that a probe waits for a server session, and after which a search gives up.
PROBE_TIMEOUT: Final = 2.0

#: The most connections that a search for a reset session opens, one at a time.
_MOST_TRIES: Final = 8

#: Seconds between checks of whether a pooler has reset a session.
_RESET_PAUSES: Final = (0.002, 0.01, 0.04, 0.15, 0.3)

#: The aliases that are behind a pooler, and those of them on which the worker can't listen.
_pooled: Final[set[str]] = set()
_polling: Final[set[str]] = set()

#: For each alias whose pooler has been probed, whether it was seen to share sessions.
_is_shared: Final[dict[str, bool]] = {}


def is_behind_pooler(alias: str) -> bool:
    """Return whether this process has found a pooler in front of ``alias``."""
    return alias in _pooled


def is_in_transaction_mode(alias: str) -> bool:
    """Return whether this process has seen the pooler in front of ``alias`` share sessions."""
    return _is_shared.get(alias, False)


def must_poll(alias: str) -> bool:
    """Return whether a pooler keeps this process's worker from listening on ``alias``."""
    return alias in _polling


def note_polling(alias: str, *, polls: bool) -> None:
    """Set the result of ``must_poll``."""
    if polls:
        _polling.add(alias)
    else:
        _polling.discard(alias)


def read_backend(connection: Executor) -> int:
    """Return the process id of the server's backend."""
    return int(fetch_value(connection, "observe/read_backend", {}))


def read_last_query(connection: Executor, pid: int) -> str:
    """Return the latest statement of a session."""
    return str(fetch_value(connection, "observe/read_last_query", {"pid": pid}))


def is_direct(connection: psycopg.Connection[Any]) -> bool:
    """Return whether a connection reaches the server without a pooler."""
    return read_backend(connection) == connection.info.backend_pid


def has_own_session(connection: BoundedConnection, alias: str, open_another: _Opener) -> bool:
    """Return whether a new connection is direct, or has its own session according to a setting.

    The setting is ignored if the pooler is seen to share sessions. Both connections must use
    autocommit, and prepare nothing.
    """
    if is_direct(connection):
        _pooled.discard(alias)
        _polling.discard(alias)
        _is_shared.pop(alias, None)
        return True
    _pooled.add(alias)
    is_promised = _settings_promise_own_session(alias)
    # Without a promise, only handlers' connections depend on the mode, so one probe is enough.
    if not is_promised and alias in _is_shared:
        return False
    _is_shared[alias] = False
    try:
        with outages_as_operational(), closing(open_another()) as other:
            is_shared = _is_shared[alias] = _share_sessions(connection, other)
        return is_promised and not is_shared
    except psycopg.OperationalError:
        if connection.closed:
            raise
        # The pool may be full. Keeping no state is safe in either mode.
        return False


def _settings_promise_own_session(alias: str) -> bool:
    """Return whether the settings say that connections to ``alias`` have their own sessions."""
    shards = get_shards().values()
    return get_settings().session_pooling or any(
        shard.settings.listen_database == alias for shard in shards
    )


def _share_sessions(*pair: Executor) -> bool:
    """Return whether two connections are seen to share a backend, or to change backends."""
    # The backend that each connection, "0" or "1", got at its first query.
    first_pids: dict[str, int] = {}
    for side in _PROBE_ORDER:
        pid = read_backend(pair[int(side)])
        first_pid = first_pids.setdefault(side, pid)
        has_changed_backend = pid != first_pid
        have_same_backend = first_pids.get("0") == first_pids.get("1")
        if has_changed_backend or have_same_backend:
            return True
    return False


def find_reset_session(
    observer: BoundedConnection, open_another: _Opener
) -> BoundedConnection | None:
    """Return a new connection to a session that its pooler resets on disconnect, or None."""
    try:
        with outages_as_operational():
            return _search(observer, open_another)
    except psycopg.OperationalError:
        if observer.closed:
            raise
        return None


def _search(observer: BoundedConnection, open_another: _Opener) -> BoundedConnection | None:
    """Open and close connections until one gets a backend that we have seen being reset.

    After closing each connection, ``observer`` watches whether its backend runs ``DISCARD ALL``.
    Return None if the pooler shares sessions, if it runs nothing after a disconnect, or if the
    tries or the time run out.
    """
    # Only a backend that was itself reset is accepted. Seeing one reset says nothing about the
    # backends of other poolers at the same address.
    reset_pids: set[int] = set()
    deadline = monotonic() + PROBE_TIMEOUT
    for earlier_tries in range(_MOST_TRIES):
        with ExitStack() as stack:
            candidate = stack.enter_context(closing(open_another()))
            if (pid := read_backend(candidate)) in reset_pids:
                # Keep this connection open.
                stack.pop_all()
                return candidate
            if _share_sessions(observer, candidate):
                return None
            query_before = read_last_query(observer, pid)
        query_after = _await_next_query(observer, pid, query_before)
        if _is_reset(query_after) and not _is_reset(query_before):
            reset_pids.add(pid)
        if query_after == query_before:
            # The pooler runs nothing after a disconnect.
            break
        # The first try may exceed the deadline, because success takes at least two connections,
        # however slow the network is.
        if earlier_tries > 0 and monotonic() > deadline:
            break
    return None


def _await_next_query(observer: Executor, pid: int, last: str) -> str:
    """Wait briefly for a backend to run a query other than ``last``, and return its latest one."""
    for pause in _RESET_PAUSES:
        sleep(pause)
        if (query := read_last_query(observer, pid)) != last:
            return query
    return last


def _is_reset(query: str) -> bool:
    return query.upper().strip("; ") == "DISCARD ALL"


def report_pooler(alias: str) -> None:
    """Log that a pooler makes workers poll, once in each process."""
    if must_poll(alias):
        _log_once(alias)


@cache
def _log_once(alias: str) -> None:
    logger.warning(
        "Database %r is reached through a pooler that may be in transaction mode, so idle workers "
        "poll for jobs. To wake them at once, set PGJOBS['LISTEN_DATABASE'] to a direct "
        "connection, or set PGJOBS['SESSION_POOLING'] = True if you use session mode. To "
        "silence this message, set PGJOBS['LISTEN'] = False.",
        alias,
    )
