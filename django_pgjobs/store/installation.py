"""The installation id, which tells a site from its copies, such as staging.

Nothing that is stored in the database can do that, because a copy has it too. The server's ids
differ in a restored dump, and the address differs in a restored snapshot.
"""

from __future__ import annotations

from functools import cache
from hashlib import sha256
from typing import Final

from django.db import connections

from .connections.sessions import connect_beside
from .execute import Executor, fetch_values

_DIGITS: Final = 12


def installation_id(alias: str) -> str:
    """Return a shard's id in hexadecimal digits. The first call opens a connection of its own.

    Raises:
        psycopg.Error: the server can't be reached, or has no job tables.
    """
    entry = connections[alias].settings_dict
    return _read_id(alias, entry["HOST"], entry["PORT"], entry["NAME"])


@cache
def _read_id(alias: str, *settings: object) -> str:
    """``settings`` are part of the cache key, because a test runner changes them."""
    with connect_beside(alias) as connection:
        identity = f"{connection.info.host}:{connection.info.port}/{identify_tables(connection)}"
    return sha256(identity.encode()).hexdigest()[:_DIGITS]


def identify_tables(connection: Executor) -> str:
    """Return the server's ids of our tables. See sql/observe/identify_tables.sql."""
    return str(fetch_values(connection, "observe/identify_tables", {})[0])
