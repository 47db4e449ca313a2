"""Keep job arguments out of logs: bind parameters on the server, and strip DETAIL from errors.

Django interpolates values into the SQL text, where ``pg_stat_activity`` and the server's log would
show job arguments to people who may not read the tables. So our statements send their values
separately, even on Django's connections. Server errors quote the offending row or parameter, so
only their primary message is kept.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Self

import psycopg
from django.apps import apps
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.postgresql.base import ServerBindingCursor

from .execute_wrappers import as_text, single_statements


class HideErrorDetails:
    """Cursor mixin that reduces server errors to their primary message."""

    def execute(self, *args: Any, **options: Any) -> Self:
        """As in psycopg."""
        try:
            return super().execute(*args, **options)  # type: ignore[misc,no-any-return]
        except psycopg.Error as error:
            hide_details(error)
            raise


class DetailHidingCursor(HideErrorDetails, ServerBindingCursor):
    """Django's cursor that binds on the server, for the ORM."""


class _MixedBindingCursor(DetailHidingCursor):
    """Binds queries of our models on the server, and all others on the client.

    The others are the project's own, such as those of a signal receiver.
    """

    connection: psycopg.Connection[Any]

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        if _uses_our_models(query):
            return super().execute(query, params, **options)
        return super().execute(as_text(self.connection, query, params), **options)


@contextmanager
def bound_on_server(wrapper: BaseDatabaseWrapper) -> Iterator[None]:
    """Bind the values of the ORM's queries of our models on the server, within the block."""
    # A project that has chosen server-side binding gets it for its own queries too.
    project_binds_on_server = wrapper.settings_dict["OPTIONS"].get("server_side_binding") is True
    factory = DetailHidingCursor if project_binds_on_server else _MixedBindingCursor
    with using_cursor_class(wrapper, factory), single_statements(wrapper, _uses_our_models):
        yield


def _uses_our_models(query: Any) -> bool:
    models = apps.get_app_config("django_pgjobs").get_models()
    return isinstance(query, str) and any(
        f' "{model._meta.db_table}"' in query for model in models
    )


@contextmanager
def using_cursor_class(
    wrapper: BaseDatabaseWrapper, factory: Callable[..., Any]
) -> Iterator[None]:
    """Have Django create cursors of another class. Query logging and wrappers still see them."""
    # Connect first: a replacement for a broken connection would have Django's own factory.
    wrapper.close_if_health_check_failed()
    wrapper.ensure_connection()
    connection = wrapper.connection
    previous_factory = connection.cursor_factory
    connection.cursor_factory = factory
    try:
        yield
    finally:
        connection.cursor_factory = previous_factory


@contextmanager
def details_hidden() -> Iterator[None]:
    """Reduce server errors to their primary message, for code that doesn't use our cursors."""
    try:
        yield
    except psycopg.Error as error:
        hide_details(error)
        raise


def hide_details(error: psycopg.Error) -> None:
    """Reduce a server error to its primary message, because the details quote rows."""
    message = error.diag.message_primary
    if message:
        error.args = (message,)
