"""Intercept the package's statements on Django's connections, in a process that runs tests.

An enqueue comes before the first call of a test helper, so importing the helpers installs the
wrapper. Production code does not import them, and pays nothing for the hook.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.dispatch import Signal

from .frozen_clock import on_frozen_clock

#: Sent with the statement's ``name`` after it has succeeded.
statement_executed: Final = Signal()

_NAME: Final = re.compile(r"/\* pgjobs (\w+) \*/")


def intercept_statements() -> None:
    """Wrap this thread's connections, and every connection that is opened from now on."""
    connection_created.connect(_wrap)
    for connection in connections.all(initialized_only=True):
        _wrap(connection)


def _wrap(connection: BaseDatabaseWrapper, **kwargs: Any) -> None:
    # Insert at the front, because Django pops the last item when execute_wrapper() exits.
    if _execute not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _execute)


def _execute(
    execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Mapping[str, Any]
) -> Any:
    # Other wrappers may have put a comment first.
    match = _NAME.search(sql) if isinstance(sql, str) and isinstance(params, Mapping) else None
    if match is None:
        return execute(sql, params, many, context)
    result = execute(*on_frozen_clock(sql, params), many, context)
    statement_executed.send(None, name=match[1])
    return result
