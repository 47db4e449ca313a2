"""Migration operations that run SQL files, safely beside running workers and other tables."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from time import sleep
from typing import Final

from django.core.management.base import CommandError
from django.db import (
    DatabaseError,
    IntegrityError,
    ProgrammingError,
    migrations,
    router,
    transaction,
)
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.migrations.operations.base import Operation
from django.db.migrations.state import ProjectState
from psycopg import errors

from ..store.cached_plans import forget_cached_plans
from ..store.connections.roles import forget_insert_functions
from ..store.ddl import created_names as created_names  # noqa: PLC0414
from ..store.ddl import list_scripts, read_cached_plans, read_ddl
from ._names import clash_error, find_clashes, find_own_schema
from ._removal import drop_leftovers, write_removal
from ._waiting import Sessions, cancellation_error, describe, find_lock_holders, watch

FOLDER: Final = Path(__file__).parent / "sql"

#: The ``lock_timeout`` of each try, in seconds. Enqueues and workers queue up behind a migration
#: that waits for a lock, so it starts with short waits. Only a wait longer than
#: ``deadlock_timeout`` makes autovacuum give way.
LOCK_TIMEOUTS: Final = (0.1, 0.1, 0.2, 0.2, 0.4, 0.4, 0.8, 0.8, *[1.5] * 18)

#: The shortest ``lock_timeout``, since zero turns it off.
_NO_WAIT: Final = 0.001


def read_sql(name: str) -> str:
    """Return the text of ``sql/<name>.sql``."""
    return (FOLDER / f"{name}.sql").read_text(encoding="utf-8")


def make_tables(connection: BaseDatabaseWrapper) -> None:
    """Create all tables, unless they exist."""
    _require_postgresql(connection)
    if find_own_schema(connection) is None:
        run_script(connection, read_ddl())


def create_cached_plans(connection: BaseDatabaseWrapper) -> None:
    """Create the cached plans that are missing. Other releases may still call any others.

    They are in no migration, because a process that lacks one sends the plain statement instead.
    For the same reason, a role that can't create them only gets a warning.
    """
    if (schema := find_own_schema(connection)) is None:
        return
    plans = read_cached_plans()
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT proname::text FROM pg_proc "
            "WHERE pronamespace = to_regnamespace(quote_ident(%s))",
            [schema],
        )
        existing = {name for (name,) in cursor.fetchall()}
    for name in sorted(plans.keys() - existing):
        try:
            _execute_script(connection, plans[name], lock_timeout=0)
        except (IntegrityError, ProgrammingError) as error:
            if isinstance(error.__cause__, errors.DuplicateFunction | errors.UniqueViolation):
                # Another migrate was faster.
                continue
            sys.stderr.write(
                f"Warning: could not create the cached plans in database {connection.alias!r}: "
                f"{str(error).splitlines()[0]}. Jobs use more of the server's CPU until you run "
                "migrate as the owner of the tables.\n"
            )
            return


def run_script(connection: BaseDatabaseWrapper, text: str) -> None:
    """Run the SQL of a migration, all or nothing, in the schema that has our tables.

    While a transaction that was there first may be in its way, the script only takes locks that
    are free. After that, it waits briefly for them. A failed try releases all its locks, so it
    neither stalls the site behind a long transaction nor deadlocks with workers.

    Raises:
        CommandError: the database is not PostgreSQL with UTF-8, a name is taken, the tables
            stayed locked, or a statement timed out. Nothing was changed.
    """
    _require_postgresql(connection)
    _require_utf8(connection)
    forget_insert_functions()
    forget_cached_plans()
    if _is_initial(text) and find_own_schema(connection) is None:
        drop_leftovers(connection, _read_all_scripts())
    if clashes := find_clashes(connection, created_names(text)):
        raise clash_error(connection, clashes, is_initial=_is_initial(text))
    find_holders = partial(find_lock_holders, connection, text)
    holders: Sessions = {}
    for holders in watch(find_holders, "transactions that use the job tables"):  # noqa: B007
        if _try_script(connection, text, _NO_WAIT):
            return
    if holders.keys().isdisjoint(find_holders()):
        for lock_timeout in LOCK_TIMEOUTS:
            if _try_script(connection, text, lock_timeout):
                return
            sleep(lock_timeout)
    sessions = describe(find_holders()) or "unknown"
    raise CommandError(
        "django_pgjobs could not lock its tables to migrate them, because other transactions keep "
        f"using them: {sessions}. This migration changed nothing. Wait for them or end them (see "
        "pg_stat_activity), and run migrate again."
    )


def _is_initial(text: str) -> bool:
    return "\nCREATE TABLE jobs_active (" in text


def _read_all_scripts() -> str:
    """Return the SQL that any release has created objects with, cached plans aside."""
    paths = sorted(FOLDER.glob("*.up.sql"))
    return "\n".join([*(path.read_text(encoding="utf-8") for path in paths), *list_scripts()])


def _require_postgresql(connection: BaseDatabaseWrapper) -> None:
    """Repeat the system check, because test runners create their databases before they run it."""
    if connection.vendor != "postgresql":
        alias, engine = connection.alias, connection.settings_dict["ENGINE"]
        raise CommandError(
            f"django_pgjobs requires PostgreSQL, also in tests, but DATABASES[{alias!r}] uses "
            f"{engine} (pgjobs.E003). Use PostgreSQL for this database. If "
            "the jobs belong in another database, set PGJOBS['DATABASE'] to its alias and put "
            "'django_pgjobs.routers.PgJobsRouter' first in DATABASE_ROUTERS."
        )


def _require_utf8(connection: BaseDatabaseWrapper) -> None:
    """Refuse a new installation in another encoding. An existing one must be able to upgrade."""
    is_new = find_own_schema(connection) is None
    encoding = connection.connection.info.parameter_status("server_encoding")
    if is_new and encoding != "UTF8":
        raise CommandError(
            f"Database {connection.alias!r} has the encoding {encoding}, but django_pgjobs needs "
            "UTF8 to store every argument, result and error. Create the database with ENCODING "
            "'UTF8', or set PGJOBS['DATABASE'] to one that has it."
        )


def _try_script(connection: BaseDatabaseWrapper, text: str, lock_timeout: float) -> bool:
    """Run a script and return True, or return False if it didn't get its locks."""
    try:
        _execute_script(connection, text, lock_timeout)
    except DatabaseError as error:
        match error.__cause__:
            case errors.LockNotAvailable() | errors.DeadlockDetected():
                return False
            case errors.DuplicateColumn() | errors.DuplicateFunction() | errors.DuplicateTable():
                clash = str(error).partition("\n")[0]
                raise clash_error(connection, [clash], is_initial=_is_initial(text)) from error
            case errors.QueryCanceled():
                raise cancellation_error(error) from error
            case _:
                raise
    return True


def _execute_script(connection: BaseDatabaseWrapper, text: str, lock_timeout: float) -> None:
    with transaction.atomic(using=connection.alias), connection.cursor() as cursor:
        cursor.execute("SELECT set_config('lock_timeout', %s, true)", [f"{lock_timeout}s"])
        # New objects go to the first schema of the path, which need not be ours.
        cursor.execute(
            "SELECT set_config("
            "'search_path', quote_ident(%(own)s) || ', ' || current_setting('search_path'), true"
            ") WHERE %(own)s::text <> current_schema()",
            {"own": find_own_schema(connection)},
        )
        cursor.execute(text)


class RunScript(migrations.RunSQL):
    """``RunSQL`` through ``run_script``.

    Migrations go forward only. Unapplying the initial one drops everything, and unapplying any
    other does nothing, so apps.py refuses every backward target but ``zero``.

    Args:
        forwards: the SQL to apply.
        state_operations: what the SQL means to Django's models.
    """

    def __init__(self, forwards: str, *, state_operations: Sequence[Operation] = ()) -> None:
        backwards = "-- Drops all that is left of django_pgjobs." if _is_initial(forwards) else ""
        super().__init__([forwards], [backwards], state_operations=list(state_operations))
        self._forwards = forwards

    def is_needed(self, connection: BaseDatabaseWrapper) -> bool:
        """Return whether the forward SQL has to run on this database."""
        return True

    def apply(self, connection: BaseDatabaseWrapper) -> None:
        """Run the forward SQL."""
        run_script(connection, self._forwards)

    def database_forwards(
        self,
        app_label: str,
        schema_editor: BaseDatabaseSchemaEditor,
        from_state: ProjectState,
        to_state: ProjectState,
    ) -> None:
        connection = schema_editor.connection
        if schema_editor.collect_sql:
            super().database_forwards(app_label, schema_editor, from_state, to_state)
        elif router.allow_migrate(connection.alias, app_label) and self.is_needed(connection):
            self.apply(connection)

    def database_backwards(
        self,
        app_label: str,
        schema_editor: BaseDatabaseSchemaEditor,
        from_state: ProjectState,
        to_state: ProjectState,
    ) -> None:
        connection = schema_editor.connection
        if schema_editor.collect_sql:
            super().database_backwards(app_label, schema_editor, from_state, to_state)
        elif router.allow_migrate(connection.alias, app_label) and _is_initial(self._forwards):
            run_script(connection, write_removal(connection, _read_all_scripts()))


class RunNamedSQL(RunScript):
    """Run ``sql/<name>.up.sql``, which is frozen once it is released."""

    def __init__(self, name: str, *, state_operations: Sequence[Operation]) -> None:
        super().__init__(read_sql(f"{name}.up"), state_operations=state_operations)
