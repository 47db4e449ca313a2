"""Check that a process can use the job tables, before a command or a worker starts.

It can't if a migration is missing, the shard has the wrong number, another schema's objects shadow
ours in the ``search_path``, row-level security hides rows, or the database is a copy or another
environment's. An ``explain_…`` function returns the message, and a ``require_…`` one raises it.
"""

from __future__ import annotations

import psycopg
from django.core.management.base import CommandError
from django.db import OperationalError, ProgrammingError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from ...conf import get_settings, get_shards
from ...migrations._names import REMEDY, find_hiding
from ...operations.access.visibility import hidden_tables
from ...store.connections.outages import is_unavailable, outages_as_operational
from ...store.copies.environment import explain_environment_mismatch
from ...store.ddl import created_names
from ...store.migrations import ThreadSafeLoader
from ...store.shards.ids import read_shard_number

_APP = "django_pgjobs"


def explain_unusable(alias: str) -> str | None:
    """Return why a process that serves all tenants cannot use the tables, or None if it can.

    Raises:
        django.db.OperationalError: the server cannot be reached.
    """
    connection = connections[alias]
    if missing := list_unapplied_migrations(connection):
        return explain_missing_migration(alias, missing)
    if problem := explain_misnumbered(alias):
        return problem
    if hiding := find_hiding(connection, created_names()):
        return (
            f"The search_path resolves {', '.join(hiding)} instead of the django_pgjobs "
            f"objects with the same names. {REMEDY}"
        )
    if hidden := hidden_tables(connection):
        return (
            f"Row-level security may hide rows of {', '.join(hidden)} from this process. Jobs "
            "that it cannot see would silently never run. Give its role a policy that covers all "
            "rows; manage.py pgjobs_roles prints one."
        )
    return explain_environment_mismatch(connection, alias, get_settings().environment)


def explain_misnumbered(alias: str) -> str | None:
    """Return why a shard's job ids could collide with another's, or None if they cannot."""
    if not get_settings().shards:
        return None
    actual = read_shard_number(connections[alias])
    expected = get_shards()[alias].number
    if actual is None:
        return f"Shard {alias!r} has no number yet. Run manage.py migrate --database {alias}."
    if actual != expected:
        return (
            f"Database {alias!r} is shard number {actual}, but the settings say {expected}. A "
            "shard's number never changes, and a copy of one shard cannot serve as another. "
            "Check DATABASES and PGJOBS['SHARDS']."
        )
    return None


def explain_missing_migration(alias: str, missing: list[str]) -> str:
    """Return an error message with the first missing migration."""
    option = "" if alias == "default" else f" --database {alias}"
    return (
        f"The django_pgjobs tables are not up to date: migration {missing[0]} has not been "
        f"applied. Run manage.py migrate{option}."
    )


@outages_as_operational()
def list_unapplied_migrations(connection: BaseDatabaseWrapper) -> list[str]:
    """Return the names of our migrations that have not been applied, in order.

    Raises:
        django.db.OperationalError: the server cannot be reached.
    """
    loader = ThreadSafeLoader(connection)
    graph = loader.graph
    applied = loader.applied_migrations
    leaves = (leaf for leaf in graph.leaf_nodes(_APP) if leaf not in applied)
    plan = dict.fromkeys(node for leaf in leaves for node in graph.forwards_plan(leaf))
    return [name for app, name in plan if app == _APP and (app, name) not in applied]


def require_schema(alias: str | None = None) -> None:
    """Check that the tables exist and are up to date, by default on the current shard.

    Raises:
        CommandError: they don't, or the server is unreachable.
    """
    alias = alias or get_settings().database
    try:
        missing = list_unapplied_migrations(connections[alias])
    except OperationalError as error:
        raise CommandError(
            f"The database {alias!r} cannot be reached: {first_line(error)}"
        ) from None
    except ProgrammingError as error:
        raise command_error_for(error) from error
    if missing:
        raise CommandError(explain_missing_migration(alias, missing))


def require_usable_schema(alias: str) -> None:
    """Like ``require_schema``, but also check that this process sees all rows."""
    require_schema(alias)
    problem = explain_unusable(alias)
    if problem is not None:
        raise CommandError(problem)


def command_error_for(error: Exception) -> CommandError:
    """Convert a database error to a CommandError that says what to do."""
    match error.__cause__ or error:
        case psycopg.errors.InsufficientPrivilege():
            advice = (
                "Use a role with the privileges that manage.py pgjobs_roles prints. "
                "Some commands need the owner of the tables."
            )
        case psycopg.errors.ReadOnlySqlTransaction() | psycopg.NotSupportedError() if (
            is_unavailable(error)
        ):
            advice = "The database is read-only or a standby. Connect to the primary."
        case _:
            advice = "Run manage.py pgjobs_doctor to check the database."
    return CommandError(f"Database error: {first_line(error)}. {advice}")


def first_line(error: Exception) -> str:
    """Return the first line of an error's message, without the details that follow."""
    return str(error).strip().partition("\n")[0]
