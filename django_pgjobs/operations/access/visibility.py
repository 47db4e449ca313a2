"""Row-level security: reject operations that would miss rows hidden from this process."""

from __future__ import annotations

from django.apps import apps
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from ...conf import get_settings
from ...exceptions import OperationError
from ...store.monitoring.server import list_hidden_tables


def hidden_tables(connection: BaseDatabaseWrapper) -> list[str]:
    """Return those of our tables in which a policy may hide rows from this process."""
    models = apps.get_app_config("django_pgjobs").get_models()
    return list_hidden_tables(connection, [model._meta.db_table for model in models])


def require_all_rows(alias: str | None = None) -> None:
    """Check that this process sees every row, before an operation reports that none are left.

    Raises:
        OperationError: a row-level security policy may hide some rows.
    """
    hidden = hidden_tables(connections[alias or get_settings().database])
    if hidden:
        raise OperationError(
            f"Row-level security may hide rows of {', '.join(hidden)} from this process, so the "
            "operation could miss some. Connect as a role whose policy allows all rows, such as "
            "the one set up by pgjobs_roles --admin."
        )
