"""The undocumented names in Django that the package reads, sets or wraps.

Python lets us set a name that Django no longer reads, so most renames would raise no error. Each
``Assumption`` here therefore has a *probe* that checks the names, and says what goes wrong if they
change.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context
from datetime import UTC
from functools import partial
from operator import attrgetter
from typing import Any, Final

from django.core.cache.backends.redis import RedisCache, RedisCacheClient
from django.db import transaction
from django.db.backends.postgresql.base import DatabaseWrapper
from django.utils import timezone
from django.utils.translation import trans_real

from . import Assumption


def _connection_has(*names: str) -> bool:
    """Return True if Django's connections have these attributes, or raise AttributeError."""
    # Use a new connection object, because one in use also has the names that we have set. It never
    # connects.
    attrgetter(*names)(DatabaseWrapper({}))
    return True


def _probe_blocks() -> bool:
    attrgetter("_from_testcase")(transaction.atomic())
    return _connection_has("atomic_blocks", "in_atomic_block", "needs_rollback", "run_on_commit")


def _probe_errors() -> bool:
    connection = DatabaseWrapper({})
    return connection in vars(connection.wrap_database_errors).values()


_SESSION_NAMES: Final = (
    "Database",
    "_connection_pools",
    "close_at",
    "close_if_health_check_failed",
    "closed_in_transaction",
    "errors_occurred",
    "health_check_done",
    "health_check_enabled",
    "init_connection_state",
    "savepoint_ids",
)

ASSUMPTIONS: Final = (
    Assumption("Django", "commits and rollbacks may go unnoticed", _probe_blocks),
    Assumption("Django", "a database outage may use up a job's attempts", _probe_errors),
    Assumption(
        "Django",
        "a job may get a broken connection, or the state of another job's session",
        partial(_connection_has, *_SESSION_NAMES),
    ),
)


def take_redis_pools_from(
    backend: RedisCache, find_pools: Callable[[object], dict[int, Any]]
) -> None:
    """Make a new backend keep its connection pools in the dict that ``find_pools`` returns.

    That is called at the backend's first use, with a value that describes its servers and options.
    """
    create = backend._class  # type: ignore[attr-defined]

    def create_client(servers: list[str], **options: Any) -> Any:
        client = create(servers, **options)
        client._pools = find_pools((list(servers), options))
        return client

    backend._class = create_client  # type: ignore[attr-defined]


def _probe_redis_pools() -> bool:
    # Without creating a client, which would import redis-py.
    is_class_known = vars(RedisCache("", {}))["_class"] is RedisCacheClient
    return is_class_known and "_pools" in RedisCacheClient.__init__.__code__.co_names


REDIS_POOLS: Final = Assumption("Django", "each job reconnects to Redis", _probe_redis_pools)


def peek_locale() -> list[bool]:
    """Return whether a language may be active, and whether a time zone may. Needs ``LOCALES``."""
    modules: Any = trans_real, timezone
    found = []
    for module in modules:
        # Read the variable behind asgiref's Local, which is slow to report a missing value.
        stored = module._active._storage._data.get(())
        # Older versions store the dict itself.
        found.append("value" in getattr(stored, "data", stored))
    return found


def _peek_after(activate: Callable[[], None]) -> list[bool]:
    activate()
    return peek_locale()


def _probe_locales() -> bool:
    with_language = Context().run(_peek_after, trans_real.deactivate_all)
    with_zone = Context().run(_peek_after, partial(timezone.activate, UTC))
    return with_language == [True, False] and with_zone == [False, True]


LOCALES: Final = Assumption("asgiref", "enqueues are slower", _probe_locales)


def explain_changed_internals() -> list[str]:
    """Return a message for each assumption that doesn't hold."""
    return [assumption.problem for assumption in ASSUMPTIONS if assumption.problem]
