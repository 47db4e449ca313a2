"""The origin: a row that says which database the jobs run in, so that a copy is recognized.

A copy keeps the row, which then describes another database. The row identifies the database in two
ways, because each ordinary operation changes one of them. Only a copy differs in both:

==============================================  ================  =======
After                                           Cluster and name  Storage
==============================================  ================  =======
A restart or a failover                         same              same
A restore over the original, or after dropdb    same              new
``pg_upgrade``, or renaming the database        new               same
A dump or a clone, restored anywhere else       new               new
==============================================  ================  =======

The row is written again at each connection, so one such operation can follow another. A disk
snapshot looks like a failover, and needs the mark in environment.py.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import psycopg
from django import db

from ..adapters.django_tests import is_test_run
from .execute import Executor, execute, fetch_row, fetch_rows, fetch_value, open_transaction

#: How a server refuses a function that is revoked, missing or not implemented.
_REFUSALS: Final = (
    psycopg.ProgrammingError,
    psycopg.NotSupportedError,
    db.ProgrammingError,
    db.NotSupportedError,
)


@dataclass(frozen=True, slots=True)
class OriginTable:
    """Whether ``pgjobs_origin`` is there with its key, and what this role may do with it."""

    is_complete: bool
    may_read: bool
    may_write: bool


@dataclass(frozen=True, slots=True)
class Comparison:
    """The stored cluster and name, and how this database compares with the origin."""

    cluster_id: str
    database_name: str
    has_same_name: bool
    has_same_storage: bool


@dataclass(frozen=True, slots=True)
class Provenance:
    """What the origin says about a database. Without an origin, it says nothing.

    Attributes:
        copy_of: the name of the database that this one was copied from, or an empty string.
        is_original: whether this is the database that the jobs have run in.
        is_incomplete: whether the origin may be yet to come, as during a restore.
    """

    copy_of: str = ""
    is_original: bool = False
    is_incomplete: bool = False


def read_provenance(connection: Executor) -> Provenance:
    """Compare a database with its origin. A role that may not read that learns nothing."""
    # A test database may be a clone, or have a fixture from dumpdata.
    if is_test_run():
        return Provenance()
    table = inspect_origin_table(connection)
    if not table.is_complete:
        return Provenance(is_incomplete=True)
    row = compare_origin(connection) if table.may_read else None
    if row is None:
        return Provenance()
    if row.has_same_storage:
        return Provenance(is_original=True)
    if row.has_same_name and row.cluster_id == read_cluster_id(connection):
        return Provenance(is_original=True)
    return Provenance(copy_of=row.database_name)


def may_store_origin(connection: Executor) -> bool:
    """Return whether to store the origin: this role may, and this is not a test run."""
    return not is_test_run() and inspect_origin_table(connection).may_write


def store_origin(connection: Executor) -> None:
    """Record this database as the one that the jobs run in. Don't call it in a savepoint."""
    execute(connection, "maintain/store_origin", {"cluster_id": read_cluster_id(connection)})


def has_run_jobs(connection: Executor) -> bool:
    """Return whether a worker has ever used this database, as far as its tables show."""
    return bool(fetch_value(connection, "observe/has_run_jobs", {}))


def read_cluster_id(connection: Executor) -> str:
    """Return the server's system identifier, or its address if it refuses to tell."""
    try:
        with open_transaction(connection):
            return str(fetch_value(connection, "observe/read_cluster_id", {}))
    except _REFUSALS:
        with connection.cursor() as cursor:
            return f"{cursor.connection.info.host}:{cursor.connection.info.port}"


def compare_origin(connection: Executor) -> Comparison | None:
    """Compare this database with the origin, or return None if there is none."""
    rows = fetch_rows(connection, "observe/compare_origin", {}, Comparison)
    return rows[0] if rows else None


def inspect_origin_table(connection: Executor) -> OriginTable:
    """Read the state of the table from the catalog, which needs no privilege."""
    return fetch_row(connection, "observe/inspect_origin_table", {}, OriginTable)
