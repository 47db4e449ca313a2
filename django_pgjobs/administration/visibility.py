"""Row level security: refuse acts that would miss rows which a policy hides from this process."""

from __future__ import annotations

from django.apps import apps
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..exceptions import OperationError
from ..store.monitoring.server import list_hidden_tables


def hidden_tables(connection: BaseDatabaseWrapper) -> list[str]:
    """Return our tables of which a policy may hide rows from this process."""
    models = apps.get_app_config("django_pgjobs").get_models()
    return list_hidden_tables(connection, [model._meta.db_table for model in models])


def require_all_rows(alias: str | None = None) -> None:
    """Check that this process sees every row, before it says that nothing is left.

    Args:
        alias: of the database, if not that of the settings.

    Raises:
        OperationError: a policy may hide some.
    """
    hidden = hidden_tables(connections[alias or get_settings().database])
    if hidden:
        raise OperationError(
            f"Row level security may hide rows of {', '.join(hidden)} from this process, so that "
            "some would be left as they are. Use a role with a policy for all rows, such as that "
            "of pgjobs_roles --admin."
        )
