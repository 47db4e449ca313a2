"""Partitions: create, list, drop and detach the daily partitions of the history tables.

This SQL is composed in Python because a partition's name and bounds cannot be parameters. Names
are derived from a date and quoted by psycopg.

A row whose day has no partition goes to the table's DEFAULT partition. It is moved out when that
day's partition is created. The commands are the constants at the end of this module.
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

#: About 10,000 jobs with small arguments, which move in a fraction of a second.
_MOST_BYTES_MOVED: Final = 2_000_000

#: How much of a DEFAULT partition one statement reads while it deletes an expired day.
_PAGES_AT_ONCE: Final = 500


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


@dataclass(frozen=True, slots=True)
class Period:
    """The time that adjacent partitions cover, with bounds as for one ``Partition``."""

    starts_at: datetime | None
    ends_at: datetime | None


def list_partitions(
    connection: psycopg.Connection[Any], *, table: str, ended_by: datetime | None = None
) -> list[Partition]:
    """Return a table's partitions, except DEFAULT, or only those that have ended by a time."""
    params = {"table_name": table, "ended_by": ended_by}
    return fetch_rows(connection, "partitions/list_partitions", params, Partition)


def list_covered_periods(connection: psycopg.Connection[Any], *, table: str) -> list[Period]:
    """Return the periods that have partitions: usually one, however long the history is."""
    return fetch_rows(connection, "partitions/list_covered_periods", {"table_name": table}, Period)


def review_id_ranges(
    connection: Executor, *, now: datetime, most: int, limit: int
) -> list[Partition]:
    """Delete the id ranges of expired partitions; return the newest partitions to measure.

    The id ranges are the hints of store/history.py. This deletes up to ``limit`` of them, and
    returns up to ``most`` partitions.
    """
    params = {"now": now, "most": most, "limit": limit}
    return fetch_rows(connection, "partitions/review_id_ranges", params, Partition)


def find_schema(connection: psycopg.Connection[Any], *, table: str) -> str:
    """Return the schema of ``table``: its partitions belong there, whatever the search path."""
    return str(fetch_value(connection, "partitions/find_schema", {"table_name": table}))


def find_default(connection: psycopg.Connection[Any], *, table: str) -> str | None:
    """Return the name of the DEFAULT partition of ``table``, qualified and quoted, or None."""
    names = fetch_values(connection, "partitions/find_default", {"table_name": table})
    return names[0] if names else None


def list_publications(connection: Executor) -> list[str]:
    """Return the publications whose subscribers would break on a new history partition."""
    return fetch_values(connection, "observe/list_publications", {})


def measure_defaults(connection: Executor) -> dict[str, int | None]:
    """Return the size in bytes of each table's DEFAULT partition; None if it has none."""
    return dict(run(connection, "observe/measure_defaults", {}))


def count_default_rows(connection: psycopg.Connection[Any], *, table: str, limit: int) -> int:
    """Count the rows of ``table`` whose day has no partition, up to ``limit``."""
    query = sql.SQL("SELECT count(*) FROM (SELECT FROM {} LIMIT {}) AS netted")
    with connection.cursor() as cursor:
        cursor.execute(query.format(_default_rows(connection, table), limit))
        ((rows,),) = cursor.fetchall()
    return int(rows)


def has_large_default(connection: psycopg.Connection[Any], *, table: str) -> bool:
    """Return whether the DEFAULT partition of ``table`` has too much to move under a lock."""
    # A running total, so that the scan ends at the limit.
    query = sql.SQL(
        "SELECT EXISTS (SELECT FROM (SELECT sum(pg_column_size(stray.*)) "
        "OVER (ROWS UNBOUNDED PRECEDING) AS bytes FROM {}) AS totals WHERE bytes > {})"
    )
    rows = _default_rows(connection, table)
    ((is_large,),) = connection.execute(query.format(rows, _MOST_BYTES_MOVED))
    return bool(is_large)


def _default_rows(connection: psycopg.Connection[Any], table: str) -> sql.Composed:
    """Return the FROM and WHERE parts of a query for the rows in the DEFAULT partition."""
    # Query the parent, because a partition may be closed to other roles. Selecting only the
    # gaps between the daily partitions lets the planner prune all of them.
    column = sql.Identifier(PARTITIONED[table])
    conditions = [
        sql.SQL("{0} >= {1} AND {0} < {2}").format(column, *gap)
        for gap in _gaps(list_covered_periods(connection, table=table))
    ]
    anywhere = sql.SQL(" OR ").join([sql.SQL("false"), *conditions])
    return sql.SQL("{} AS stray WHERE {}").format(sql.Identifier(table), anywhere)


def _gaps(periods: list[Period]) -> list[tuple[Any, Any]]:
    """Return the time ranges that the periods, given in ascending order, do not cover."""
    starts = ["-infinity", *(period.ends_at for period in periods)]
    ends = [*(period.starts_at for period in periods), "infinity"]
    # A gap runs from the end of one period to the start of the next. An unbounded end has none.
    pairs = zip(starts, ends, strict=True)
    return [(start, end) for start, end in pairs if start and end]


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
    names = _ddl_placeholders(connection, table, day)
    with _ddl_cursor(connection, lock_timeout) as cursor:
        commands = [_CREATE, _ADD_BOUNDS_CHECK]
        if has_begun:
            commands.append(_LOCK_PARENT)
        if find_default(connection, table=table) is None:
            commands += _ATTACH
        else:
            # PostgreSQL refuses to attach a partition while DEFAULT has rows of its day. So move
            # those rows to a staging table first, and into the new partition afterward.
            commands += [*_MOVE_DAY_TO_STAGING, *_ATTACH, *_MOVE_STAGING_TO_PARTITION]
        for command in commands:
            cursor.execute(sql.SQL(command).format(**names))
        _match_parent(connection, table, names["partition"])
    return partition_for(table, day).name


def remove_default_day(
    connection: psycopg.Connection[Any],
    *,
    table: str,
    day: date,
    archives: bool,
    lock_timeout: timedelta,
) -> None:
    """Delete a day's rows from the DEFAULT partition, locking only those.

    With ``archives``, they end up in a table like the one that ``detach_partition`` leaves.
    """
    names = _ddl_placeholders(connection, table, day)
    delete = f"{_DELETE_DAY} AND ctid >= {{first}}::tid AND ctid < {{last}}::tid"
    with _ddl_cursor(connection, lock_timeout) as cursor:
        if archives:
            cursor.execute(sql.SQL(_CREATE).format(**names))
            _match_parent(connection, table, names["partition"])
            delete = f"WITH old AS ({delete} RETURNING *) INSERT INTO {{partition}} TABLE old"
        # Delete by ranges of pages (ctid), so that no statement reads the whole partition.
        ((pages,),) = cursor.execute(_COUNT_PAGES, [find_default(connection, table=table)])
        for page in range(0, pages, _PAGES_AT_ONCE):
            first = f"({page},0)"
            last = f"({page + _PAGES_AT_ONCE},0)"
            cursor.execute(sql.SQL(delete).format(first=first, last=last, **names))
        if archives:
            _rename_to_archive(
                connection, Partition(names["partition"].as_string(), starts_at=None, ends_at=None)
            )


def partition_for(table: str, day: date) -> Partition:
    """Return the unqualified name and the bounds that the partition for a UTC day has."""
    starts_at = datetime.combine(day, time(), UTC)
    return Partition(f"{table}_{day:%Y%m%d}", starts_at, starts_at + timedelta(days=1))


def _ddl_placeholders(
    connection: psycopg.Connection[Any], table: str, day: date
) -> dict[str, Any]:
    """Return the values of the placeholders in the commands at the end of this module."""
    partition = partition_for(table, day)
    schema = find_schema(connection, table=table)
    starts_at = str(partition.starts_at)
    ends_at = str(partition.ends_at)
    return {
        "parent": sql.Identifier(schema, table),
        "default": sql.SQL(find_default(connection, table=table) or ""),
        "partition": sql.Identifier(schema, partition.name),
        "staging": sql.Identifier(schema, f"{partition.name}_staging"),
        "check": sql.Identifier(f"{partition.name}_bounds"),
        "is_of_day": _IS_OF_DAY.format(sql.Identifier(PARTITIONED[table]), starts_at, ends_at),
        "starts_at": starts_at,
        "ends_at": ends_at,
    }


def list_exposed(connection: Executor, *, table: str) -> list[str]:
    """Return the partitions of ``table`` that lack its row-level security."""
    return fetch_values(connection, "partitions/list_exposed", {"table_name": table})


def protect_partition(
    connection: psycopg.Connection[Any], name: str, *, lock_timeout: timedelta
) -> None:
    """Enable row-level security without a policy, so that rows show only through the parent.

    Default privileges may let a role query a partition, where the parent's policies don't apply.
    """
    with _ddl_cursor(connection, lock_timeout) as cursor:
        cursor.execute(_ENABLE_ROW_SECURITY.format(sql.SQL(name)))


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
    """Return an unused name for a detached partition."""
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
        _rename_to_archive(connection, partition)


def _rename_to_archive(connection: psycopg.Connection[Any], partition: Partition) -> None:
    old_name = sql.SQL(partition.name)
    new_name = sql.Identifier(name_archive(connection, partition))
    connection.execute(sql.SQL("ALTER TABLE {} RENAME TO {}").format(old_name, new_name))


# LIKE copies the CHECK constraints; the primary key and the indexes come with ATTACH.
_CREATE: Final = (
    "CREATE TABLE {partition} (LIKE {parent} INCLUDING DEFAULTS INCLUDING CONSTRAINTS)"
)
_IS_OF_DAY: Final = sql.SQL("{0} >= {1}::timestamptz AND {0} < {2}::timestamptz")
# Saves ATTACH a scan under its lock.
_ADD_BOUNDS_CHECK: Final = "ALTER TABLE {partition} ADD CONSTRAINT {check} CHECK ({is_of_day})"
_DELETE_DAY: Final = "DELETE FROM {default} WHERE {is_of_day}"
_COUNT_PAGES: Final = "SELECT pg_relation_size(%s::regclass) / current_setting('block_size')::int"
_HAS_ROW_SECURITY: Final = "SELECT 1 FROM pg_class WHERE oid = %s::regclass AND relrowsecurity"
_ENABLE_ROW_SECURITY: Final = sql.SQL("ALTER TABLE {} ENABLE ROW LEVEL SECURITY")
_LOCK_PARENT: Final = "LOCK TABLE ONLY {parent} IN ACCESS EXCLUSIVE MODE"
# Insert the rows after ATTACH. Before it, logical replication would send them as rows of a table
# that the subscriber does not have, even with publish_via_partition_root.
_MOVE_DAY_TO_STAGING: Final = (
    "CREATE UNLOGGED TABLE {staging} (LIKE {parent})",
    "LOCK TABLE {default} IN ACCESS EXCLUSIVE MODE",
    "WITH moved AS (" + _DELETE_DAY + " RETURNING *) INSERT INTO {staging} TABLE moved",
)
_MOVE_STAGING_TO_PARTITION: Final = (
    "INSERT INTO {partition} SELECT * FROM {staging}",
    "DROP TABLE {staging}",
)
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
    if connection.execute(_HAS_ROW_SECURITY, [table]).fetchall():
        connection.execute(_ENABLE_ROW_SECURITY.format(partition))
    if schema_owner := read_schema_owner(connection):
        command = sql.SQL("ALTER TABLE {} OWNER TO {}")
        connection.execute(command.format(partition, sql.Identifier(schema_owner.owner)))


@contextmanager
def _ddl_cursor(connection: psycopg.Connection[Any], lock_timeout: timedelta) -> Iterator[Any]:
    """Yield a cursor in a transaction that waits at most ``lock_timeout`` for each lock."""
    milliseconds = int(lock_timeout / timedelta(milliseconds=1))
    with connection.transaction(), connection.cursor() as cursor:
        # FOR UPDATE keeps a read/write-splitting proxy from sending this to a standby.
        cursor.execute(
            "SELECT set_config('lock_timeout', %s, true) FOR UPDATE", [str(milliseconds)]
        )
        yield cursor
