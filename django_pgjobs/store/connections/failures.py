"""What follows when one of our statements fails on a Django connection."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from django.db import DEFAULT_DB_ALIAS
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import errors
from psycopg.pq import TransactionStatus

from ..cached_plans import forget_cached_plans

_BROKEN: Final = {TransactionStatus.INERROR, TransactionStatus.UNKNOWN}

#: The errors about something that a migration can create.
MISSING_SCHEMA: Final = (
    errors.UndefinedTable,
    errors.UndefinedColumn,
    errors.UndefinedFunction,
    errors.UndefinedObject,
    errors.InvalidSchemaName,
)


@contextmanager
def noting_failure(connection: object) -> Iterator[None]:
    """Mark an aborted transaction for rollback, as the ORM does, and explain a missing table.

    Without the mark, a caller that catches the error leaves its atomic block normally. PostgreSQL
    silently turns the commit into a rollback, and Django runs the ``on_commit`` hooks.
    """
    try:
        yield
    except BaseException as error:
        if isinstance(connection, BaseDatabaseWrapper):
            _mark_and_explain(connection, error)
        raise


def _mark_and_explain(connection: BaseDatabaseWrapper, error: BaseException) -> None:
    session = connection.connection
    if connection.in_atomic_block and session and session.info.transaction_status in _BROKEN:
        connection.needs_rollback = True
    if isinstance(error.__cause__, errors.UndefinedFunction | errors.InsufficientPrivilege):
        forget_cached_plans()
    if isinstance(error.__cause__, MISSING_SCHEMA):
        option = "" if connection.alias == DEFAULT_DB_ALIAS else f" --database {connection.alias}"
        advice = "The django_pgjobs tables seem to be missing or outdated."
        error.args = (f"{error.__cause__}\n{advice} Run 'manage.py migrate{option}'.",)
