"""Partitions: create, list, drop and detach the daily partitions of the history tables.

This SQL is composed in Python because a partition's name and bounds cannot be parameters. Names
are derived from a date and quoted by psycopg.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Any, Final

import psycopg
from psycopg import sql

from ..execute import Executor, fetch_rows, fetch_value, fetch_values, run
from ..monitoring.server import read_schema_owner

#: The partitioned tables and their partition keys.
PARTITIONED: Final = {"jobs_completed": "completed_at", "job_attempts": "finished_at"}


@dataclass(frozen=True, slots=True)
class Partition:
    """An attached partition, with its bounds from the system catalog.

    Attributes:
        name: schema-qualified and quoted.
        starts_at: the inclusive lower bound; None if unbounded.
        ends_at: the exclusive upper bound; None if unbounded.
    """

    name: str
    starts_at: datetime | None
    ends_at: datetime | None


def list_partitions(connection: psycopg.Connection[Any], *, table: str) -> list[Partition]:
    """Return a table's partitions, except DEFAULT. See sql/partitions/list_partitions.sql."""
    return fetch_rows(connection, "partitions/list_partitions", {"table_name": table}, Partition)


def find_schema(connection: psycopg.Connection[Any], *, table: str) -> str:
    """Return the schema of ``table``: its partitions belong there, whatever the search path.

    See sql/partitions/find_schema.sql.
    """
    return str(fetch_value(connection, "partitions/find_schema", {"table_name": table}))


def find_default(connection: psycopg.Connection[Any], *, table: str) -> str | None:
    """Return the name of the DEFAULT partition of ``table``, qualified and quoted, or None.

    See sql/partitions/find_default.sql.
    """
    names = fetch_values(connection, "partitions/find_default", {"table_name": table})
    return names[0] if names else None


def list_publications(connection: Executor) -> list[str]:
    """Return publications that new partitions break. See sql/observe/list_publications.sql."""
    return fetch_values(connection, "observe/list_publications", {})


def measure_defaults(connection: Executor) -> dict[str, int | None]:
    """Return the size in bytes of each table's DEFAULT partition; None if it has none.

    See sql/observe/measure_defaults.sql.
    """
    return dict(run(connection, "observe/measure_defaults", {}))


def count_default_rows(connection: psycopg.Connection[Any], *, table: str, limit: int) -> int:
    """Count the rows of ``table`` whose day has no partition, up to ``limit``."""
    # Query the parent, because a partition may be closed to other roles. Selecting only the
    # gaps between the daily partitions lets the planner prune all of them.
    column = sql.Identifier(PARTITIONED[table])
    conditions = [
        sql.SQL("{0} >= {1} AND {0} < {2}").format(column, *gap)
        for gap in _gaps(list_partitions(connection, table=table))
    ]
    query = sql.SQL("SELECT count(*) FROM (SELECT FROM {} WHERE {} LIMIT {}) AS netted")
    anywhere = sql.SQL(" OR ").join([sql.SQL("false"), *conditions])
    with connection.cursor() as cursor:
        cursor.execute(query.format(sql.Identifier(table), anywhere, limit))
        ((rows,),) = cursor.fetchall()
    return int(rows)


def _gaps(partitions: list[Partition]) -> list[tuple[Any, Any]]:
    """Return the time ranges that the partitions, given in ascending order, do not cover."""
    starts = ["-infinity", *(partition.ends_at for partition in partitions)]
    ends = [*(partition.starts_at for partition in partitions), "infinity"]
    pairs = zip(starts, ends, strict=True)
    return [(start, end) for start, end in pairs if start and end and start != end]


def list_default_days(connection: psycopg.Connection[Any], *, table: str) -> list[date]:
    """Return the UTC days of the rows in the DEFAULT partition of ``table``, ascending."""
    default = find_default(connection, table=table)
    if default is None:
        return []
    query = sql.SQL("SELECT DISTINCT ({} AT TIME ZONE 'UTC')::date AS day FROM {} ORDER BY day")
    with connection.cursor() as cursor:
        cursor.execute(query.format(sql.Identifier(PARTITIONED[table]), sql.SQL(default)))
        return [day for (day,) in cursor.fetchall()]


def create_default(
    connection: psycopg.Connection[Any], *, table: str, lock_timeout: timedelta
) -> str:
    """Create and attach the DEFAULT partition of ``table``; return its name.

    If a detached table with that name exists, it is reattached with its rows.

    Raises:
        psycopg.errors.LockNotAvailable: a reader blocked it for ``lock_timeout``.
        psycopg.errors.IntegrityError: the detached table has rows of a day that has a partition.
        psycopg.errors.ProgrammingError: the detached table has different columns.
    """
    schema = find_schema(connection, table=table)
    name = f"{table}_default"
    names = {"parent": sql.Identifier(schema, table), "default": sql.Identifier(schema, name)}
    with _ddl_cursor(connection, lock_timeout) as cursor:
        for command in _CREATE_DEFAULT:
            cursor.execute(sql.SQL(command).format(**names))
        _match_parent(connection, table, names["default"])
    return name


def create_partition(
    connection: psycopg.Connection[Any],
    *,
    table: str,
    day: date,
    lock_timeout: timedelta,
    has_begun: bool = False,
) -> str:
    """Create and attach the partition of ``table`` for one UTC day; return its name.

    This creates a standalone table, attaches it, and moves that day's rows into it from the
    DEFAULT partition. Unlike ``CREATE TABLE … PARTITION OF``, that takes no ACCESS EXCLUSIVE lock
    on the parent, so jobs keep completing. Each partition has its own transaction, so that two
    never wait for each other.

    If the day ``has_begun``, it may have rows, so the parent is locked after all. Otherwise a
    query that was planned without the new partition would miss the moved rows. And PostgreSQL
    would reject a row that was already routed to DEFAULT, and log it with the job's arguments.

    Raises:
        psycopg.errors.DuplicateTable: a table with that name exists but is not attached.
        psycopg.errors.LockNotAvailable: a reader blocked it for ``lock_timeout``.
    """
    name = f"{table}_{day:%Y%m%d}"
    starts_at = datetime.combine(day, time(), UTC)
    schema = find_schema(connection, table=table)
    default = find_default(connection, table=table)
    names = {
        "parent": sql.Identifier(schema, table),
        "default": sql.SQL(default or ""),
        "partition": sql.Identifier(schema, name),
        "staging": sql.Identifier(schema, f"{name}_staging"),
        "check": sql.Identifier(f"{name}_bounds"),
        "column": sql.Identifier(PARTITIONED[table]),
        "starts_at": sql.Literal(starts_at.isoformat()),
        "ends_at": sql.Literal((starts_at + timedelta(days=1)).isoformat()),
    }
    with _ddl_cursor(connection, lock_timeout) as cursor:
        hold = (_HOLD,) if has_begun else ()
        attach = (*_TAKE_OUT, *_ATTACH, *_PUT_BACK) if default else _ATTACH
        for command in (*_CREATE, *hold, *attach):
            cursor.execute(sql.SQL(command).format(**names))
        _match_parent(connection, table, names["partition"])
    return name


def list_exposed(connection: Executor, *, table: str) -> list[str]:
    """Return the partitions that need protection. See sql/partitions/list_exposed.sql."""
    return fetch_values(connection, "partitions/list_exposed", {"table_name": table})


def protect_partition(
    connection: psycopg.Connection[Any], name: str, *, lock_timeout: timedelta
) -> None:
    """Enable row-level security without a policy, so that rows show only through the parent.

    Default privileges may let a role query a partition, where the parent's policies don't apply.
    """
    with _ddl_cursor(connection, lock_timeout) as cursor:
        cursor.execute(_PROTECT.format(sql.SQL(name)))


def drop_partition(
    connection: psycopg.Connection[Any], partition: Partition, *, lock_timeout: timedelta
) -> None:
    """Drop a partition with its rows.

    Raises:
        psycopg.errors.LockNotAvailable: a reader blocked it for ``lock_timeout``. Completions
            have waited no longer than that.
    """
    with _ddl_cursor(connection, lock_timeout) as cursor:
        # Quoted by the server, see list_partitions.
        cursor.execute(sql.SQL("DROP TABLE {}").format(sql.SQL(partition.name)))


def name_archive(connection: Executor, partition: Partition) -> str:
    """Return an unused name for a detached partition. See sql/partitions/name_archive.sql."""
    params = {"partition_name": partition.name}
    return str(fetch_value(connection, "partitions/name_archive", params))


def detach_partition(
    connection: psycopg.Connection[Any],
    partition: Partition,
    *,
    table: str,
    lock_timeout: timedelta,
) -> None:
    """Turn a partition of ``table`` into an ordinary table.

    It is renamed, so that a late row of the same day can still get a partition.

    Raises:
        psycopg.errors.LockNotAvailable: as for ``drop_partition``.
    """
    quoted = sql.SQL(partition.name)
    with _ddl_cursor(connection, lock_timeout) as cursor:
        # CONCURRENTLY is not possible while there is a DEFAULT partition.
        detach = sql.SQL("ALTER TABLE {} DETACH PARTITION {}")
        cursor.execute(detach.format(sql.Identifier(table), quoted))
        name = name_archive(connection, partition)
        cursor.execute(sql.SQL("ALTER TABLE {} RENAME TO {}").format(quoted, sql.Identifier(name)))


# LIKE copies the CHECK constraints; the primary key and the indexes come with ATTACH. The
# CHECK on the bounds saves ATTACH a scan under its lock.
_CREATE: Final = (
    "CREATE TABLE {partition} (LIKE {parent} INCLUDING DEFAULTS INCLUDING CONSTRAINTS)",
    "ALTER TABLE {partition} ADD CONSTRAINT {check} CHECK "
    "({column} >= {starts_at}::timestamptz AND {column} < {ends_at}::timestamptz)",
)
_PROTECT: Final = sql.SQL("ALTER TABLE {} ENABLE ROW LEVEL SECURITY")
_HOLD: Final = "LOCK TABLE ONLY {parent} IN ACCESS EXCLUSIVE MODE"
# Insert the rows after ATTACH. Before it, logical replication would send them as rows of a table
# that the subscriber does not have, even with publish_via_partition_root.
_TAKE_OUT: Final = (
    "CREATE UNLOGGED TABLE {staging} (LIKE {parent})",
    "LOCK TABLE {default} IN ACCESS EXCLUSIVE MODE",
    "WITH moved AS (DELETE FROM {default} WHERE {column} >= {starts_at}::timestamptz "
    "AND {column} < {ends_at}::timestamptz RETURNING *) INSERT INTO {staging} "
    "SELECT * FROM moved",
)
_PUT_BACK: Final = ("INSERT INTO {partition} SELECT * FROM {staging}", "DROP TABLE {staging}")
_ATTACH: Final = (
    "ALTER TABLE {parent} ATTACH PARTITION {partition} "
    "FOR VALUES FROM ({starts_at}) TO ({ends_at})",
    "ALTER TABLE {partition} DROP CONSTRAINT {check}",
)


_CREATE_DEFAULT: Final = (
    "CREATE TABLE IF NOT EXISTS {default} "
    "(LIKE {parent} INCLUDING DEFAULTS INCLUDING CONSTRAINTS)",
    "ALTER TABLE {parent} ATTACH PARTITION {default} DEFAULT",
)


def _match_parent(
    connection: psycopg.Connection[Any], table: str, partition: sql.Composable
) -> None:
    """Give a new partition the parent's row-level security, and its owner, who runs migrations."""
    if list_exposed(connection, table=table):
        connection.execute(_PROTECT.format(partition))
    if tables := read_schema_owner(connection):
        command = sql.SQL("ALTER TABLE {} OWNER TO {}")
        connection.execute(command.format(partition, sql.Identifier(tables.owner)))


@contextmanager
def _ddl_cursor(connection: psycopg.Connection[Any], lock_timeout: timedelta) -> Iterator[Any]:
    milliseconds = int(lock_timeout / timedelta(milliseconds=1))
    with connection.transaction(), connection.cursor() as cursor:
        # FOR UPDATE keeps a read/write-splitting proxy from sending this to a standby.
        cursor.execute(
            "SELECT set_config('lock_timeout', %s, true) FOR UPDATE", [str(milliseconds)]
        )
        yield cursor
