"""Drop whatever a database has of our objects, in any format.

A project may use a name that only another of our formats has, so a name alone proves nothing.
Without CASCADE, the server refuses to drop anything that the project's own objects depend on.
``scripts`` is the SQL with which any release has created objects.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final

from django.core.management.base import CommandError
from django.db import DatabaseError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..store.ddl import CACHED_PLAN_NAME, created_names
from ._names import find_clashes, find_own_schema

_IN_SCHEMA: Final = "to_regnamespace(quote_ident(coalesce(%s, current_schema())))"

#: The last column says whether a table needs the function, as for a trigger or a constraint.
_FUNCTIONS: Final = f"""
    SELECT oid::regprocedure::text, proname::text, prosrc, EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = pg_proc.oid
    )
    FROM pg_proc
    WHERE pronamespace = {_IN_SCHEMA} AND (proname = ANY (%s::name[]) OR proname ~ %s)
"""  # noqa: S608

#: Tables with their columns, and the sequences that belong to no column.
_RELATIONS: Final = f"""
    SELECT oid::regclass::text, relname::text, relkind = 'S', ARRAY(
        SELECT attname::text FROM pg_attribute
        WHERE attrelid = pg_class.oid AND attnum > 0 AND NOT attisdropped
    )
    FROM pg_class
    WHERE relnamespace = {_IN_SCHEMA} AND relname = ANY (%s::name[]) AND relkind IN ('r', 'p', 'S')
"""  # noqa: S608

_TYPES: Final = f"""
    SELECT oid::regtype::text FROM pg_type
    WHERE typnamespace = {_IN_SCHEMA} AND typname = ANY (%s::name[])
"""  # noqa: S608


def write_removal(connection: BaseDatabaseWrapper, scripts: str) -> str:
    """Return the SQL that drops our objects, with their rows."""
    schema = find_own_schema(connection)
    function_names = list(created_names(scripts, kinds=["FUNCTION"]))
    with connection.cursor() as cursor:
        cursor.execute(_FUNCTIONS, [schema, function_names, CACHED_PLAN_NAME])
        functions = {
            signature: is_needed
            for signature, name, body, is_needed in cursor.fetchall()
            if re.search(CACHED_PLAN_NAME, name) or f"$${body}$$".replace("\r", "") in scripts
        }
        cursor.execute(_RELATIONS, [schema, list(created_names(scripts))])
        relations = cursor.fetchall()
        cursor.execute(_TYPES, [schema, list(created_names(scripts, kinds=["TYPE"]))])
        types = [name for (name,) in cursor.fetchall()]
    known = _read_columns(scripts)
    # An older table has fewer columns than today's, and a project may have added some.
    tables = [
        table
        for table, name, is_sequence, columns in relations
        if not is_sequence and (known[name].issuperset(columns) or known[name].issubset(columns))
    ]
    objects = [
        ("FUNCTION", [signature for signature, is_needed in functions.items() if not is_needed]),
        ("TABLE", tables),
        ("FUNCTION", [signature for signature, is_needed in functions.items() if is_needed]),
        ("SEQUENCE", [sequence for sequence, _, is_sequence, _ in relations if is_sequence]),
        ("TYPE", types),
    ]
    drops = [f"DROP {kind} {', '.join(names)};" for kind, names in objects if names]
    return "\n".join(["-- Drop django_pgjobs.", *drops])


def drop_leftovers(connection: BaseDatabaseWrapper, scripts: str) -> None:
    """Drop the functions, sequences and types that remain after a tool has dropped our tables.

    The functions prove that we were installed here. No data is lost, because nothing is dropped
    while one of the tables remains.
    """
    if "DROP FUNCTION" not in (removal := write_removal(connection, scripts)):
        return
    if tables := find_clashes(connection, created_names(kinds=["TABLE"])):
        raise _leftovers_error("; ".join(tables))
    try:
        with transaction.atomic(using=connection.alias), connection.cursor() as cursor:
            cursor.execute(removal)
    except DatabaseError as error:
        raise _leftovers_error(str(error).partition("\nHINT")[0]) from error


def _read_columns(scripts: str) -> dict[str, set[str]]:
    """Return the names of the columns that the scripts create, by table."""
    columns = defaultdict[str, set[str]](set)
    tables = r"(?ms)^CREATE (?:UNLOGGED )?TABLE (\w+) \((.*?)^\)"
    for table, body in re.findall(tables, scripts):
        columns[table].update(re.findall(r"(?m)^    ([a-z_]+) +[a-z]", body))
    return columns


def _leftovers_error(reason: str) -> CommandError:
    return CommandError(
        f"The django_pgjobs tables were dropped, but what remains may hold data: {reason}. "
        "Nothing was changed. Restore the tables, or remove what remains and migrate again."
    )
