"""The ids that tell a site from its copies, such as staging.

Nothing that is stored in the database can do that, because a copy has it too. So each id is a hash
of things that a copy doesn't keep. One is the internal ids that the server gave our tables, which
differ in a restored dump. The other is the server's address or its start time, which differ in a
restored snapshot.
"""

from __future__ import annotations

import os
from datetime import UTC, datetime
from functools import lru_cache
from hashlib import sha256
from itertools import cycle
from typing import Final, NamedTuple

from django.db import connections

from ..connections.sessions import connect_separately
from ..execute import Executor, fetch_value
from .origin import identify_cluster

ROUTE_DIGITS: Final = 12

#: This id is short because it is part of a file's 32-digit name, whose rest must be unique.
_SERVER_DIGITS: Final = 7


class Installation(NamedTuple):
    """A shard's ids, in hexadecimal digits. Each also covers the server's ids of our tables.

    Attributes:
        routes: an id for each configured address, in their order. A failover doesn't change them.
        server: an id that is the same at any address, until the server restarts. A copy's differs.
    """

    routes: list[str]
    server: str


def read_installation(alias: str, *, fresh: bool = False) -> Installation:
    """Return a shard's ids. They are read once a day, on a connection of their own.

    Raises:
        psycopg.Error: the server can't be reached, or has no job tables.
    """
    database = connections[alias].settings_dict
    hosts = database["HOST"] or database["OPTIONS"].get("host") or os.environ.get("PGHOST")
    ports = database["PORT"] or database["OPTIONS"].get("port") or os.environ.get("PGPORT")
    # ``__wrapped__`` is the function without its cache.
    read = _read.__wrapped__ if fresh else _read
    return read(alias, hosts or "", str(ports or ""), database["NAME"], datetime.now(UTC).date())


@lru_cache
def _read(alias: str, hosts: str, ports: str, *cache_key: object) -> Installation:
    """Connect to a shard and compute its ids.

    ``cache_key`` only serves the cache: the ids are read again when the database name or the date
    changes.
    """
    with connect_separately(alias) as connection:
        tables, _, started = identify_tables(connection).rpartition("/")
        host = connection.info.host
        port = str(connection.info.port)
        # Only libpq knows the addresses in a service file.
        libpq_params = connection.info.get_parameters()
    hosts = hosts or libpq_params.get("host", "")
    ports = ports or libpq_params.get("port", "")
    # libpq accepts a list of hosts, with either one port for all or one for each.
    listed = zip(hosts.split(","), cycle(ports.split(",")))
    addresses = [
        f"{listed_host or host}:{listed_port or port}" for listed_host, listed_port in listed
    ]
    if f"{host}:{port}" not in addresses:
        # A custom backend has chosen the address, so a copy may have the same settings.
        addresses = [f"{host}:{port}"]
    routes = [_hash(f"{address}/{tables}") for address in addresses]
    return Installation(routes, _hash(f"{started}/{tables}")[:_SERVER_DIGITS])


def _hash(identity: str) -> str:
    return sha256(identity.encode()).hexdigest()[:ROUTE_DIGITS]


def identify_tables(connection: Executor) -> str:
    """Return the server's ids of our tables, followed by a slash and the server's start time."""
    identity = fetch_value(connection, "observe/identify_tables", {})
    return f"{identify_cluster(connection)}/{identity}"
