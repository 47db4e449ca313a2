"""The project's database backend: connect through it, and read the sizes of Django's pools.

A backend may override ``get_connection_params`` or ``get_new_connection``, for example to fetch a
short-lived password. So the backend opens our connections too, and we take over the libpq
connection, without the type adapters and cursors that only suit Django.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.db.utils import load_backend
from psycopg.pq.abc import PGconn

from ...adapters.psycopg import TIMEOUTS, is_pooled, take_libpq

#: The default ``min_size`` of psycopg_pool, which is also the default ``max_size``.
_DEFAULT_POOL_SIZE: Final = 4

#: Backends that have handed out a connection from a pool of their own. They aren't asked again,
#: because handlers may have emptied the pool.
_pooling_engines: Final[set[str]] = set()


def open_through_backend(alias: str, *, name: str, defaults: Mapping[str, Any]) -> PGconn:
    """Open a connection that belongs to no pool.

    Args:
        alias: the database alias to connect to.
        name: its ``application_name``.
        defaults: parameters of libpq, which the project's OPTIONS override.

    Raises:
        psycopg.OperationalError: the server cannot be reached, or the backend failed.
    """
    TIMEOUTS.require()
    settings = connections[alias].settings_dict
    try:
        if not _is_in_event_loop():
            return _open(settings, alias, name, defaults)
        # Django refuses to connect in an event loop, where an ASGI app collects the metrics.
        with ThreadPoolExecutor(1, "pgjobs-connect") as executor:
            return executor.submit(_open, settings, alias, name, defaults).result()
    except (psycopg.Error, ImproperlyConfigured):
        raise
    except Exception as error:
        # The service that issues passwords may be down. Callers retry as for a database outage.
        raise psycopg.OperationalError(
            f"the database backend {settings['ENGINE']!r} could not connect: "
            f"{type(error).__name__}: {error}"
        ) from error


def _open(settings: dict[str, Any], alias: str, name: str, defaults: Mapping[str, Any]) -> PGconn:
    """Connect with a new wrapper of the alias's backend, and return the libpq connection.

    If the backend takes its connections from a pool, connect directly with its parameters instead.
    """
    engine = settings["ENGINE"]
    options = {key: value for key, value in settings["OPTIONS"].items() if key != "pool"}
    wrapper = load_backend(engine).DatabaseWrapper(settings | {"OPTIONS": options}, alias)
    # A statement that the backend prepared would take a name that psycopg then gives to ours.
    overrides = {"application_name": name, "prepare_threshold": None}
    params = {**defaults, **wrapper.get_connection_params(), **overrides}
    if engine not in _pooling_engines and not getattr(wrapper, "pool", None):
        opened = wrapper.get_new_connection(dict(params))
        if isinstance(opened, psycopg.Connection) and not is_pooled(opened):
            return _take_over(opened)
        # The backend has a pool of its own, so return the connection to it.
        _pooling_engines.add(engine)
        wrapper.connection = opened
        wrapper.close()
    return _take_over(psycopg.connect(**params))


def _take_over(connection: psycopg.Connection[Any]) -> PGconn:
    """Return the libpq connection inside a psycopg connection, which is not used afterward."""
    # The backend may have run statements, and left their transaction open.
    connection.commit()
    return take_libpq(connection)


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def read_pool_sizes() -> dict[str, int]:
    """Return the ``max_size`` of each alias that uses Django's connection pool. Opens no pool."""
    sizes = {}
    for alias, settings in connections.settings.items():
        if pool := settings["OPTIONS"].get("pool"):
            pool_options = pool if isinstance(pool, Mapping) else {}
            min_size = pool_options.get("min_size", _DEFAULT_POOL_SIZE)
            sizes[alias] = pool_options.get("max_size") or min_size
    return sizes
