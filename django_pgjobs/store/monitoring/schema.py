"""Schema drift: compare the tables with those that the migrations make."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg import sql

from ...migrations._sql import read_migrations
from ..execute import fetch_rows
from ..maintenance.partitions import find_schema


@dataclass(frozen=True, slots=True)
class SchemaObject:
    """A column, index, constraint, parameter, trigger or function, as the server describes it."""

    kind: str
    name: str
    definition: str


@dataclass(frozen=True, slots=True)
class Drift:
    """An object that is not as the migrations make it.

    Attributes:
        wanted: as the migrations make it.
        found: its definition; None where there is no such object.
    """

    wanted: SchemaObject
    found: str | None


def find_drift(connection: psycopg.Connection[Any]) -> list[Drift]:
    """Return what differs from the migrations. What they do not have does not count.

    They are run in a schema of their own, in a transaction that is rolled back.

    Raises:
        psycopg.errors.InsufficientPrivilege: the role may not create a schema.
    """
    with connection.transaction(force_rollback=True):
        ours = find_schema(connection, table="jobs_active")
        found = {(one.kind, one.name): one.definition for one in read_schema(connection, ours)}
        trial = f"pgjobs_{secrets.token_hex(8)}"
        connection.execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(trial)))
        _look_only_into(connection, trial)
        for text in read_migrations():
            # Several statements, which cannot be prepared; in a transaction, and on empty tables.
            connection.execute(text.replace(" CONCURRENTLY", "").encode(), prepare=False)
        return [
            Drift(wanted, found.get((wanted.kind, wanted.name)))
            for wanted in read_schema(connection, trial)
            if found.get((wanted.kind, wanted.name)) != wanted.definition
        ]


def read_schema(connection: psycopg.Connection[Any], schema: str) -> list[SchemaObject]:
    """Return what is in a schema. See sql/observe/read_schema.sql."""
    _look_only_into(connection, schema)
    return fetch_rows(connection, "observe/read_schema", {"schema": schema}, SchemaObject)


def _look_only_into(connection: psycopg.Connection[Any], schema: str) -> None:
    """Until the end of the transaction. Names from elsewhere are qualified in definitions."""
    connection.execute(
        "SELECT set_config('search_path', %s, true)",
        [sql.Identifier(schema).as_string(connection)],
    )
