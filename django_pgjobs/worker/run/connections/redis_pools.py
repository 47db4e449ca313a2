"""Let jobs share the ``RedisCache`` connections of the thread that runs them or their ORM calls.

Django keeps cache backends in a context variable, so each job gets new ones. A new ``RedisCache``
would open a connection, which only the garbage collector closes.

Only its connection pools are shared, because they are thread-safe. The backend stays the job's
own, with whatever the job sets on it. Other backends share nothing: async jobs would read each
other's Memcached replies.

The pools are replaced after a minute. A NAT gateway or a load balancer forgets a connection that
is idle for much longer, and a job's first command on it would fail.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial, wraps
from time import monotonic
from typing import Any, Final, NamedTuple

from django.core.cache import BaseCache, CacheHandler
from django.core.cache.backends.redis import RedisCache

from ....adapters.django import REDIS_POOLS, take_redis_pools_from
from ...process_changes import once, patch

#: Well below the idle timeouts of the clouds' gateways, which are about four minutes or more.
_MAX_AGE_SECONDS: Final = 60


class _Shared(NamedTuple):
    """The pools of one alias, their servers and options, and when they were created."""

    configuration: object
    pools: dict[int, Any]
    created_at: float


_active: Final[ContextVar[dict[str, _Shared]]] = ContextVar("pgjobs_redis_pools")


class RedisPools(threading.local):
    """The connection pools that jobs share. Each thread that uses this object has its own."""

    def __init__(self) -> None:
        self._by_alias: dict[str, _Shared] = {}
        #: Makes the backends that are created in the current context, or in a copy of it, use
        #: these pools. It is a partial because it runs for every job, and a partial costs no
        #: Python call.
        self.activate: Callable[[], object] = partial(_active.set, self._by_alias)

    def discard(self) -> None:
        """Give later jobs new pools."""
        self._by_alias.clear()


@once
def share_redis_pools() -> None:
    """Make Django's new Redis backends use the active pools. Elsewhere, nothing changes."""
    patch(CacheHandler, "create_connection", _with_active_pools(CacheHandler.create_connection))


def _with_active_pools(create: Callable[..., BaseCache]) -> Callable[..., BaseCache]:
    @wraps(create)
    def create_connection(handler: CacheHandler, alias: str) -> BaseCache:
        backend = create(handler, alias)
        by_alias = _active.get(None)
        # REDIS_POOLS.holds: this version of Django has the internals that sharing needs.
        if by_alias is not None and type(backend) is RedisCache and REDIS_POOLS.holds:
            take_redis_pools_from(backend, partial(_find_pools, by_alias, alias))
        return backend

    return create_connection


def _find_pools(by_alias: dict[str, _Shared], alias: str, configuration: object) -> dict[int, Any]:
    shared = by_alias.get(alias)
    now = monotonic()
    if shared is not None and now - shared.created_at >= _MAX_AGE_SECONDS:
        _close_idle_connections(shared)
        shared = None
    if shared is None or shared.configuration != configuration:
        shared = _Shared(configuration, {}, created_at=now)
        by_alias[alias] = shared
    return shared.pools


def _close_idle_connections(shared: _Shared) -> None:
    """Don't wait for the garbage collector, but spare a connection that an async job is using."""
    for pool in list(shared.pools.values()):
        # Some pool classes can only close all of their connections.
        with suppress(TypeError):
            pool.disconnect(inuse_connections=False)
