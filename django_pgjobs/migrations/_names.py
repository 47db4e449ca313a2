"""Name clashes between our tables, which have fixed names, and those of the project."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from django.apps import apps
from django.core.management.base import CommandError
from django.db import router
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


def clash_error(clashes: Iterable[str]) -> CommandError:
    """Return the error that stops ``migrate``."""
    return CommandError(
        f"django_pgjobs needs database names that are taken: {'; '.join(clashes)}. "
        f"Its tables were not changed. {REMEDY}"
    )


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
