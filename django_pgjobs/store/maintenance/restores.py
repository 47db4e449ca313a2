"""Prepare the history tables for ``pg_restore --clean --if-exists``."""

from __future__ import annotations

from secrets import token_hex

from psycopg import sql

from ..execute import Executor, execute_alone, run


def list_partition_keys(connection: Executor) -> list[tuple[str, str, str]]:
    """Return each key's schema, partition and name. See sql/partitions/list_partition_keys.sql."""
    return run(connection, "partitions/list_partition_keys", {})


def rename_partition_keys(connection: Executor) -> None:
    """Give the primary key of each history partition a name that no backup has.

    A restore drops these keys by name, which PostgreSQL refuses because they are inherited. It
    skips the names that it doesn't find, and the keys are then dropped with the parent's.

    Renaming blocks no queries, and leaves nothing to undo if the restore fails or never starts.
    """
    for schema, partition, index in list_partition_keys(connection):
        # Names are cut at 63 bytes, and pgjobs_explain recognizes a primary key by its suffix.
        name = f"{partition[:49]}_{token_hex(4)}_pkey"
        rename = sql.SQL("ALTER INDEX IF EXISTS {} RENAME TO {}")
        command = rename.format(sql.Identifier(schema, index), sql.Identifier(name))
        execute_alone(connection, command.as_string())
