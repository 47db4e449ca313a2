"""Find and rebuild the bloated or invalid indexes of the job tables."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg
from psycopg import sql

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class UnfitIndex:
    """An index that should be rebuilt. Its name is already quoted for use in SQL."""

    name: str
    is_valid: bool
    bytes: int

    @property
    def is_leftover(self) -> bool:
        """Whether this is a copy that a failed REINDEX CONCURRENTLY left beside the real index."""
        return not self.is_valid and is_leftover(self.name)


def is_leftover(name: str) -> bool:
    """Return whether an invalid index of this name is what REINDEX CONCURRENTLY leaves behind."""
    return re.search(r"_cc(new|old)\d*\"?$", name) is not None


def list_unfit_indexes(
    connection: Executor, *, least_bytes: int, entry_bytes: int, longest: timedelta
) -> list[UnfitIndex]:
    """Return invalid and bloated indexes.

    An index of ``jobs_active`` is bloated if it has at least ``least_bytes``, and more than
    ``entry_bytes`` for each entry. Nothing is returned while any transaction is older than
    ``longest``, because a rebuild would have to wait for it.
    """
    params = {"least_bytes": least_bytes, "entry_bytes": entry_bytes, "longest": longest}
    return fetch_rows(connection, "maintain/list_unfit_indexes", params, UnfitIndex)


def repair_index(
    connection: psycopg.Connection[Any], index: UnfitIndex, *, lock_timeout: timedelta
) -> int:
    """Rebuild an index, or drop a leftover, without blocking jobs; return its size in bytes.

    Raises:
        psycopg.errors.LockNotAvailable: another transaction blocked it for ``lock_timeout``. This
            may leave an invalid index behind.
    """
    milliseconds = int(lock_timeout / timedelta(milliseconds=1))
    verb = "DROP" if index.is_leftover else "REINDEX"
    with connection.cursor() as cursor:
        # FOR UPDATE keeps a read/write-splitting proxy from sending this to a standby.
        cursor.execute(
            "SELECT set_config('lock_timeout', %s, false) FOR UPDATE", [str(milliseconds)]
        )
        # Quoted by the server, see list_unfit_indexes.
        cursor.execute(sql.SQL(f"{verb} INDEX CONCURRENTLY {{}}").format(sql.SQL(index.name)))
        cursor.execute("SELECT pg_relation_size(to_regclass(%s))", [index.name])
        ((size,),) = cursor.fetchall()
    return int(size or 0)
