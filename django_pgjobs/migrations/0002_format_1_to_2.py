"""Upgrade a format 1 database to format 2. Does nothing on format 2.

Both formats were created by a migration called ``0001_initial``, so only the catalog tells them
apart. The frozen ``sql/0001_initial.up.sql`` defines format 2.
"""

from __future__ import annotations

import re
from typing import Any, Final

from django.core.management.base import CommandError
from django.db import ProgrammingError, migrations
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import errors

from ._names import find_own_schema
from ._sql import RunScript, created_names, read_sql

INITIAL: Final = read_sql("0001_initial.up")
ALTERATIONS: Final = read_sql("0002_format_1_to_2")

#: The sections of INITIAL that format 1 lacks altogether: where each starts, and what follows it.
NEW_SECTIONS: Final = (
    ("CREATE FUNCTION check_job(", "CREATE TABLE jobs_active ("),
    ("CREATE FUNCTION time_ago(", "CREATE TABLE queue_config ("),
    ("CREATE TABLE tenant_holds (", "CREATE TABLE cron_schedules ("),
    ("CREATE TABLE admin_audit_log (", "CREATE UNLOGGED TABLE job_workers ("),
    ("CREATE FUNCTION pgjobs_enqueue(", None),
)
NEW_OBJECTS: Final = "".join(
    INITIAL[INITIAL.index(start) : INITIAL.index(end) if end else None]
    for start, end in NEW_SECTIONS
)

SCRIPT: Final = f"""\
-- Only for a format 1 database; migrate skips this on format 2.
LOCK TABLE jobs_active, jobs_completed, job_attempts, queue_config, cron_schedules, breakers,
    job_workers IN ACCESS EXCLUSIVE MODE;
{NEW_OBJECTS}
{ALTERATIONS}"""

#: The catalog's names of the types that INITIAL spells differently.
TYPE_NAMES: Final = {"timestamptz": "timestamp with time zone", "float8": "double precision"}


def declared_columns(text: str) -> set[tuple[str, str, str]]:
    """Return table, name and type of each column that some SQL creates or adds."""
    statements = re.findall(
        r"^(?:CREATE|ALTER) (?:UNLOGGED )?TABLE (\w+)(.*?);$", text, re.M | re.S
    )
    return {
        (table, column, TYPE_NAMES.get(kind, kind))
        for table, body in statements
        for column, kind in re.findall(
            r"^    (?:ADD COLUMN )?([a-z_]+) +([a-z][\w\[\]]*)", body, re.M
        )
    }


FORMAT_2: Final = declared_columns(INITIAL)
FORMAT_1: Final = (FORMAT_2 - declared_columns(SCRIPT)) | {
    # Dropped and added again by SCRIPT.
    ("jobs_active", "claim_order", "bigint"),
    # Format 2 lacks it. It keeps its values here, and the next migration adds it to the others.
    ("tenant_config", "max_enqueue_per_minute", "integer"),
}


def read_catalog(connection: BaseDatabaseWrapper) -> tuple[set[tuple[str, str, str]], set[str]]:
    """Return the columns in our schema, and its functions that are those of format 2."""
    schema = find_own_schema(connection)
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT relname::text, attname::text, format_type(atttypid, NULL) "
            "FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid "
            "WHERE relnamespace = to_regnamespace(quote_ident(%s)) "
            "AND attnum > 0 AND NOT attisdropped",
            [schema],
        )
        # A type is qualified if a table of the project hides it; that is reported as a clash.
        columns = {(table, name, kind.rpartition(".")[2]) for table, name, kind in cursor}
        cursor.execute(
            "SELECT proname::text, prosrc FROM pg_proc "
            "WHERE pronamespace = to_regnamespace(quote_ident(%s))",
            [schema],
        )
        return columns, {name for name, body in cursor if body.replace("\r", "") in INITIAL}


class UpgradeFormat1(RunScript):
    """Runs only on format 1, and refuses a schema that is neither format."""

    def is_needed(self, connection: BaseDatabaseWrapper) -> bool:
        columns, functions = read_catalog(connection)
        # Format 2 is left alone, so columns that a project has added to it do no harm.
        from_2 = {f"{table}.{name}" for table, name, _ in FORMAT_2 - columns} | {
            f"{name}()" for name in created_names(INITIAL, kinds=["FUNCTION"]) - functions
        }
        if not from_2:
            return False
        tables = {table for table, _, _ in FORMAT_1}
        found = {column for column in columns if column[0] in tables}
        from_1 = {f"{table}.{name}" for table, name, _ in FORMAT_1 ^ found}
        if not from_1:
            return True
        number, differences = min((1, from_1), (2, from_2), key=lambda pair: len(pair[1]))
        raise unrecognized(
            f"They differ from format {number} in: {', '.join(sorted(differences))}"
        )

    def database_forwards(self, *args: Any, **kwargs: Any) -> None:
        try:
            super().database_forwards(*args, **kwargs)
        except ProgrammingError as error:
            # The columns are those of format 1, but a constraint is not.
            if isinstance(error.__cause__, errors.DuplicateObject | errors.UndefinedObject):
                raise unrecognized(f"They differ from format 1: {error}") from error
            raise


def unrecognized(difference: str) -> CommandError:
    """Return the error for a schema that is in neither format."""
    return CommandError(
        "The tables of django_pgjobs are in no released format, so they were not changed. "
        f"{difference}. They were altered by hand, or created by a commit between two releases. "
        "See 'Unrecognized schema' in docs/reference/stability.md."
    )


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0001_initial")]

    # Backwards there is nothing to do: format 2 is what 0001_initial describes.
    operations = [UpgradeFormat1(SCRIPT)]
