"""The origin: a row that says which database the jobs run in, so that a copy is recognized.

A copy keeps the row, which then describes another database. No single fact tells, because a
server's identifier is shared by all servers from one disk or machine image. So the row has four,
and ``is_copy`` accepts what an ordinary operation changes:

==========================================  ================  =======  =======  ==========
After                                       Cluster and name  Storage  Address  SECRET_KEY
==========================================  ================  =======  =======  ==========
A failover                                  same              same     new      same
Replacing the key                           same              same     same     new
``pg_upgrade``, or renaming the database    new               same     any      same
A restore over the original                 same              new      same     any
==========================================  ================  =======  =======  ==========

The row is updated after each of these, so one can follow another. It isn't written otherwise,
because in a blue/green upgrade, a replicated write gives it new storage in a new cluster.

A disk copy that is used with the original's key looks like a failover, and needs the mark in
environment.py.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Final

import psycopg
from django import db
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.crypto import salted_hmac

from ...adapters.django_tests import is_test_run
from ..execute import Executor, execute, fetch_row, fetch_rows, fetch_value, protect_transaction

#: How a server refuses a function that is revoked, missing or not implemented.
_REFUSALS: Final = (
    psycopg.ProgrammingError,
    psycopg.NotSupportedError,
    db.ProgrammingError,
    db.NotSupportedError,
)

#: The row keeps this many addresses, and as many keys. A site may get a new login at each deploy.
_MAX_RECORDED: Final = 20


@dataclass(frozen=True, slots=True)
class OriginTable:
    """Whether ``pgjobs_origin`` is there with its key, and what this role may do with it."""

    is_complete: bool
    may_read: bool
    may_write: bool


@dataclass(frozen=True, slots=True)
class Sighting:
    """A database as some processes have seen it.

    Attributes:
        addresses: the logins, hosts and ports by which they have connected, oldest first.
        keys: digests of their ``SECRET_KEY`` and its fallbacks. A worker may have none.
    """

    cluster_id: str
    database_name: str
    addresses: list[str]
    keys: list[str]


@dataclass(frozen=True, slots=True)
class Origin(Sighting):
    """The stored row. ``has_same_storage`` means that it was written here, not loaded."""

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


def is_copy(origin: Origin, here: Sighting) -> bool:
    """Return whether the database that this process sees is not the one that the row describes."""
    is_elsewhere = _share_nothing(origin.addresses, here.addresses)
    if origin.has_same_storage:
        return is_elsewhere and _share_nothing(origin.keys, here.keys)
    return is_elsewhere or not _has_same_place(origin, here)


def _share_nothing(recorded: list[str], own: list[str]) -> bool:
    return bool(recorded and own) and set(recorded).isdisjoint(own)


def _has_same_place(origin: Origin, here: Sighting) -> bool:
    return (origin.cluster_id, origin.database_name) == (here.cluster_id, here.database_name)


def read_provenance(connection: Executor) -> Provenance:
    """Compare a database with its origin. A role that may not read that learns nothing."""
    # A test database may be a clone, or have a fixture from dumpdata.
    if is_test_run():
        return Provenance()
    table = inspect_origin_table(connection)
    if not table.is_complete:
        return Provenance(is_incomplete=True)
    origin = read_origin(connection) if table.may_read else None
    if origin is None:
        return Provenance()
    if is_copy(origin, _look_around(connection)):
        return Provenance(copy_of=origin.database_name)
    return Provenance(is_original=True)


def may_store_origin(connection: Executor) -> bool:
    """Return whether to store the origin: this role may, and this is not a test run."""
    return not is_test_run() and inspect_origin_table(connection).may_write


def store_origin(connection: Executor) -> None:
    """Record this database as the one that the jobs run in. Don't call it in a savepoint."""
    here = _look_around(connection)
    origin = read_origin(connection)
    clients = {"addresses": here.addresses, "keys": here.keys}
    # A copy that is accepted forgets the original's processes.
    if origin and not is_copy(origin, here):
        is_known = {*here.addresses, *here.keys} <= {*origin.addresses, *origin.keys}
        if is_known and origin.has_same_storage and _has_same_place(origin, here):
            return
        clients = {
            "addresses": _extend(origin.addresses, here.addresses),
            "keys": _extend(origin.keys, here.keys),
        }
    params = {"cluster_id": here.cluster_id, "clients": json.dumps(clients)}
    execute(connection, "maintain/store_origin", params)


def _extend(recorded: list[str], own: list[str]) -> list[str]:
    return [*(value for value in recorded if value not in own), *own][-_MAX_RECORDED:]


def _look_around(connection: Executor) -> Sighting:
    """Describe the database as this process sees it."""
    with connection.cursor() as cursor:
        info = cursor.connection.info
    return Sighting(
        cluster_id=identify_cluster(connection),
        database_name=read_database_name(connection),
        addresses=[f"{info.user}@{info.host}:{info.port}"],
        keys=_digest_secret_keys(),
    )


def _digest_secret_keys() -> list[str]:
    try:
        secrets = [*settings.SECRET_KEY_FALLBACKS[: _MAX_RECORDED - 1], settings.SECRET_KEY]
    except ImproperlyConfigured:
        return []
    signatures = (
        salted_hmac("django_pgjobs.origin", "", key, algorithm="sha256") for key in secrets
    )
    return [signature.hexdigest()[:8] for signature in signatures]


def has_run_jobs(connection: Executor) -> bool:
    """Return whether a worker has ever used this database, as far as its tables show."""
    return bool(fetch_value(connection, "observe/has_run_jobs", {}))


def identify_cluster(connection: Executor) -> str:
    """Return the server's system identifier, or its address if it refuses to tell."""
    if cluster_id := read_cluster_id(connection):
        return cluster_id
    with connection.cursor() as cursor:
        return f"{cursor.connection.info.host}:{cursor.connection.info.port}"


def read_cluster_id(connection: Executor) -> str | None:
    """Return the server's system identifier, or None if it refuses to tell."""
    try:
        with protect_transaction(connection):
            return str(fetch_value(connection, "observe/read_cluster_id", {}))
    except _REFUSALS:
        return None


def read_database_name(connection: Executor) -> str:
    """Return the server's name for the database. The client's may be a pooler's alias."""
    return str(fetch_value(connection, "observe/read_database_name", {}))


def read_origin(connection: Executor) -> Origin | None:
    """Return the stored row, if there is one."""
    rows = fetch_rows(connection, "observe/read_origin", {}, Origin)
    return rows[0] if rows else None


def inspect_origin_table(connection: Executor) -> OriginTable:
    """Read the state of the table from the catalog, which needs no privilege."""
    return fetch_row(connection, "observe/inspect_origin_table", {}, OriginTable)
