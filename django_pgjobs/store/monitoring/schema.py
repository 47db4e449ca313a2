"""Schema drift: compare the actual tables with those in ``schema/``."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg import sql

from ..ddl import read_ddl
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
    """An object that differs from the migrations. ``found`` is None if it is missing."""

    wanted: SchemaObject
    found: str | None


def find_drift(connection: psycopg.Connection[Any]) -> list[Drift]:
    """Return the objects that differ from the migrations. Extra objects are ignored.

    The expected objects are created in a scratch schema, in a transaction that is rolled back.

    Raises:
        psycopg.errors.InsufficientPrivilege: the role may not create a schema.
    """
    with connection.transaction(force_rollback=True):
        our_schema = find_schema(connection, table="jobs_active")
        definitions = {
            (actual.kind, actual.name): actual.definition
            for actual in read_schema(connection, our_schema)
        }
        scratch_schema = f"pgjobs_{secrets.token_hex(8)}"
        connection.execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(scratch_schema)))
        _set_search_path(connection, scratch_schema)
        # A script cannot be prepared.
        connection.execute(read_ddl().encode(), prepare=False)
        return [
            Drift(expected, definitions.get((expected.kind, expected.name)))
            for expected in read_schema(connection, scratch_schema)
            if definitions.get((expected.kind, expected.name)) != expected.definition
        ]


def read_schema(connection: psycopg.Connection[Any], schema: str) -> list[SchemaObject]:
    """Return the objects in a schema."""
    _set_search_path(connection, schema)
    return fetch_rows(connection, "observe/read_schema", {"schema": schema}, SchemaObject)


def _set_search_path(connection: psycopg.Connection[Any], schema: str) -> None:
    """Set it for this transaction. Definitions then qualify only names from other schemas."""
    connection.execute(
        "SELECT set_config('search_path', %s, true)",
        [sql.Identifier(schema).as_string(connection)],
    )
