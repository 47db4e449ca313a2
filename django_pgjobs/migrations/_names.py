"""Name clashes between our tables, which have fixed names, and those of the project."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from django.apps import apps
from django.core.management.base import CommandError
from django.db import DEFAULT_DB_ALIAS, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Model

#: Every table has a type of its name, but a sequence or an index has none.
_VISIBLE: Final = """
    SELECT found.name::text, pg_namespace.nspname::text,
        array_position(current_schemas(false), pg_namespace.nspname)
            - array_position(current_schemas(false), coalesce(%s, current_schema())::name)
    FROM (
        SELECT relname AS name, relnamespace AS schema FROM pg_class
        UNION
        SELECT typname, typnamespace FROM pg_type
    ) AS found
    JOIN pg_namespace ON pg_namespace.oid = found.schema
    WHERE found.name = ANY (%s::name[])
        AND pg_namespace.nspname = ANY (current_schemas(false))
    ORDER BY 1, 2
"""

REMEDY: Final = (
    "Rename yours (for a model, set Meta.db_table; for an index, use ALTER INDEX), or give "
    "django_pgjobs a schema of its own that comes first in the search_path, and qualify the "
    "db_table of your model. See 'Name clashes' in "
    "the django-pgjobs documentation."
)


def find_own_schema(connection: BaseDatabaseWrapper) -> str | None:
    """Return the schema that has our tables; None before the first migration."""
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT nspname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace "
            "WHERE pg_class.oid = to_regclass('jobs_active')"
        )
        row = cursor.fetchone()
    return str(row[0]) if row else None


def find_clashes(connection: BaseDatabaseWrapper, names: Collection[str]) -> list[str]:
    """Describe what keeps us from creating objects with these names.

    That is an object in our schema, one that would hide ours, or one that ours would hide from a
    model of the project.
    """
    of_models = {model._meta.db_table for model in _other_models(connection.alias)}
    return [
        f"{schema}.{name} already exists"
        for name, schema, distance in _find_visible(connection, names)
        if distance <= 0 or name in of_models
    ]


def find_hiding(connection: BaseDatabaseWrapper, names: Collection[str]) -> list[str]:
    """Return the objects that the search path finds instead of ours, as ``schema.name``."""
    return [
        f"{schema}.{name}"
        for name, schema, distance in _find_visible(connection, names)
        if distance < 0
    ]


def find_clashing_models(alias: str, names: Collection[str]) -> list[str]:
    """Describe the models of other apps for which ``migrate`` would create one of our names."""
    return [
        f"the model {model._meta.label} has the table {model._meta.db_table}"
        for model in _other_models(alias)
        if model._meta.db_table in names and model._meta.can_migrate(alias)
    ]


def clash_error(
    connection: BaseDatabaseWrapper, clashes: Iterable[str], *, is_initial: bool
) -> CommandError:
    """Return the error that stops ``migrate``, because what a migration creates exists."""
    lacking = _list_missing_columns(connection)
    unlisted = "The tables of django_pgjobs exist, but django_migrations lacks their history."
    if not lacking:
        option = "" if connection.alias == DEFAULT_DB_ALIAS else f" --database {connection.alias}"
        return CommandError(
            f"{unlisted} Nothing was changed. They match this release, so run "
            f"'manage.py migrate django_pgjobs --fake{option}', and then migrate again."
        )
    # A project may have a table of that name, but not with this column.
    if is_initial and "jobs_active.fence_token" not in lacking:
        return CommandError(
            f"{unlisted} Nothing was changed. They are older than this release, which must not "
            "mark its migrations as applied. Restore the rows of django_migrations, or install "
            "the release that last migrated this database, and repair the history there."
        )
    return names_taken_error(clashes)


def names_taken_error(clashes: Iterable[str]) -> CommandError:
    """Return the error that stops ``migrate``, because the project has names that we need."""
    return CommandError(
        f"django_pgjobs needs database names that are taken: {'; '.join(clashes)}. "
        f"Its tables were not changed. {REMEDY}"
    )


def _list_missing_columns(connection: BaseDatabaseWrapper) -> set[str]:
    """Return the columns of our models that the database lacks, as ``table.column``."""
    models = [
        model for model in apps.get_app_config("django_pgjobs").get_models() if model._meta.managed
    ]
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT name || '.' || attname FROM unnest(%s::text[]) AS name "
            "JOIN pg_attribute ON attrelid = to_regclass(name)",
            [[model._meta.db_table for model in models]],
        )
        existing = {column for (column,) in cursor.fetchall()}
    return {
        f"{model._meta.db_table}.{field.column}"
        for model in models
        for field in model._meta.concrete_fields
    } - existing


def _find_visible(
    connection: BaseDatabaseWrapper, names: Collection[str]
) -> list[tuple[str, str, int]]:
    """Return name, schema, and how far that schema is behind ours in the search path."""
    with connection.cursor() as cursor:
        # Not by name, which the execute wrapper of pgtrigger.ignore() doesn't support.
        cursor.execute(_VISIBLE, [find_own_schema(connection), list(names)])
        return list(cursor.fetchall())


def _other_models(alias: str) -> list[type[Model]]:
    return [
        model
        for model in apps.get_models(include_auto_created=True)
        if model._meta.app_label != "django_pgjobs" and router.allow_migrate_model(alias, model)
    ]
