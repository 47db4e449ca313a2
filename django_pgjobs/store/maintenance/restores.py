"""What ``pg_restore``, ``loaddata`` and ``flush`` need from the job tables."""

from __future__ import annotations

from secrets import token_hex

from psycopg import sql

from ..execute import Executor, execute, execute_alone, fetch_values, run


def list_partition_keys(connection: Executor) -> list[tuple[str, str, str]]:
    """Return the schema, partition and name of each history partition's primary key."""
    return run(connection, "partitions/list_partition_keys", {})


def rename_partition_keys(connection: Executor) -> None:
    """Give the primary key of each history partition a name that no backup has.

    ``pg_restore --clean --if-exists`` drops these keys by name, which PostgreSQL refuses because
    they are inherited. It skips the names that it doesn't find, and the keys are then dropped
    with the parent's.

    Renaming blocks no queries, and leaves nothing to undo if the restore fails or never starts.
    """
    for schema, partition, index in list_partition_keys(connection):
        # Names are cut at 63 bytes, and pgjobs_explain recognizes a primary key by its suffix.
        name = f"{partition[:49]}_{token_hex(4)}_pkey"
        rename = sql.SQL("ALTER INDEX IF EXISTS {} RENAME TO {}")
        command = rename.format(sql.Identifier(schema, index), sql.Identifier(name))
        execute_alone(connection, command.as_string())


def list_unwritten_tables(connection: Executor, names: list[str]) -> list[str]:
    """Return the tables that have no data, which ``flush`` can skip."""
    return fetch_values(connection, "maintain/list_unwritten_tables", {"names": names})


# Sequences that lag behind their tables, for example after rows were copied without them.


def list_lagging_sequences(connection: Executor) -> list[str]:
    """Return the names of lagging sequences."""
    return fetch_values(connection, "observe/list_lagging_sequences", {})


def advance_sequences(connection: Executor) -> list[str]:
    """Advance lagging sequences; return their names."""
    return fetch_values(connection, "maintain/advance_sequences", {})


def advance_sequence(connection: Executor, name: str, *, past: int) -> None:
    """Advance a sequence beyond ``past``."""
    execute(connection, "maintain/advance_sequence", {"name": name, "highest": past})
