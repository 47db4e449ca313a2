"""Server-side parameter binding, and errors without DETAIL: values are seen in their tables only.

Django writes values into the text of a statement. There ``pg_stat_activity``, the server's log and
every tool that reads them would show the arguments of jobs to people who may not read the tables.
So our statements are sent apart from their values, also on Django's connections. The server's
errors quote the row or the parameter that they are about: only their first sentence is kept.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Self

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.postgresql.base import ServerBindingCursor


class Discreet:
    """Mixin of cursors: errors of the server are cut down to their first sentence."""

    def execute(self, *args: Any, **options: Any) -> Self:
        """As in psycopg."""
        try:
            return super().execute(*args, **options)  # type: ignore[misc,no-any-return]
        except psycopg.Error as error:
            hide_details(error)
            raise


class DiscreetServerCursor(Discreet, ServerBindingCursor):
    """Django's cursor that binds on the server, for the ORM."""


def bound_on_server(wrapper: BaseDatabaseWrapper) -> AbstractContextManager[None]:
    """Bind the values of the ORM's queries on the server, within the block."""
    return cursors_of(wrapper, DiscreetServerCursor)


@contextmanager
def cursors_of(wrapper: BaseDatabaseWrapper, factory: type[Any]) -> Iterator[None]:
    """Let Django make cursors of another class. Whoever observes its cursors sees them too."""
    # They may replace a broken connection, and a new one would have Django's own factory.
    wrapper.close_if_health_check_failed()
    wrapper.ensure_connection()
    connection = wrapper.connection
    own, connection.cursor_factory = connection.cursor_factory, factory
    try:
        yield
    finally:
        connection.cursor_factory = own


@contextmanager
def details_hidden() -> Iterator[None]:
    """Cut errors of the server down to their first sentence, where no cursor of ours does."""
    try:
        yield
    except psycopg.Error as error:
        hide_details(error)
        raise


def hide_details(error: psycopg.Error) -> None:
    """Cut an error of the server down to its first sentence: the others quote rows."""
    sentence = error.diag.message_primary
    if sentence:
        error.args = (sentence,)
