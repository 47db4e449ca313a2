"""Advice for a project's data migration that uses our tables before they are ready."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from django.db import ProgrammingError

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
            latest = max(path.stem for path in Path(__file__).parent.glob("[0-9]*.py"))
            error.add_note(
                "A migration that uses the django_pgjobs tables must depend on "
                f"{('django_pgjobs', latest)}. If the jobs have a database of their own, first "
                f"run manage.py migrate django_pgjobs --database {context['connection'].alias}. "
                "See 'Data migrations' in the django-pgjobs documentation."
            )
        raise
