"""Advice for a project's data migration that uses our tables before they are ready."""

from __future__ import annotations

import re
from collections.abc import Callable
from traceback import walk_stack
from typing import Any

from django.db import ProgrammingError
from django.db.migrations.executor import MigrationExecutor

from ..store.ddl import created_names


def advise_on_error(
    execute: Callable[..., Any], sql: str, params: Any, many: bool, context: dict[str, Any]
) -> Any:
    """An execute wrapper that adds the fix to the error of such a migration."""
    try:
        return execute(sql, params, many, context)
    except ProgrammingError as error:
        ours = created_names(kinds=["TABLE", "SEQUENCE", "FUNCTION"])
        is_missing = type(error.__cause__).__name__.startswith("Undefined")
        if is_missing and ours.intersection(re.findall(r"\w+", str(sql))):
            _add_advice(error, context["connection"].alias)
        raise


def _add_advice(error: Exception, alias: str) -> None:
    # Django has no signal for the start of a migration.
    for frame, _ in walk_stack(None):
        if frame.f_code is MigrationExecutor.apply_migration.__code__:
            executor, migration = frame.f_locals["self"], frame.f_locals["migration"]
            latest = executor.loader.graph.leaf_nodes("django_pgjobs")
            if not latest or migration.app_label == "django_pgjobs":
                return
            if alias != executor.connection.alias:
                fix = f"Run manage.py migrate django_pgjobs --database {alias} first."
            elif latest[0] not in {*executor.loader.applied_migrations, *migration.dependencies}:
                fix = f"Add {latest[0]} to its dependencies."
            else:
                return
            error.add_note(
                f"Migration {migration} needs the django_pgjobs tables. {fix} "
                "See 'Data migrations' in the django-pgjobs documentation."
            )
