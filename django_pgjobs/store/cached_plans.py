"""Choose between a statement and its cached plan (sql/plans.py), on one of Django's connections.

A function's first call in a session costs more than the plain statement, and many sites open a
session for each request. So a connection turns to the function only once it has repeated the
statement. It first asks whether the function is there, because a failed call would abort the
caller's transaction, and ``migrate`` may not have run yet.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Final
from weakref import WeakKeyDictionary

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper

from .connections.placeholders import NumberedCursor
from .sql import statement
from .sql.plans import PLANNED_FOR_DJANGO, function_call, function_name, parameter_types

#: A connection looks for the function after it has sent the plain statement this many times.
PLAIN_RUNS: Final = 5

#: If the function is missing or forbidden, it looks again after this many more.
RUNS_BETWEEN_CHECKS: Final = 100

#: A cached plan expects short arrays, and may join long ones in quadratic time.
LONGEST_ARRAY: Final = 50


@dataclass(slots=True)
class _Usage:
    """How often a connection has sent each statement as it is, and which functions it can call."""

    plain_runs: Counter[str] = field(default_factory=Counter[str])
    usable: set[str] = field(default_factory=set[str])


_usages: Final[WeakKeyDictionary[psycopg.Connection[Any], _Usage]] = WeakKeyDictionary()


def choose_call(wrapper: BaseDatabaseWrapper, name: str, params: Mapping[str, Any]) -> str | None:
    """Return the call that replaces the statement ``name``, if any. The connection is open."""
    if name not in PLANNED_FOR_DJANGO or _has_long_array(name, params):
        return None
    if (usage := _usages.get(wrapper.connection)) is None:
        usage = _usages[wrapper.connection] = _Usage()
    if name in usage.usable:
        return function_call(name)
    is_check_due = usage.plain_runs[name] % RUNS_BETWEEN_CHECKS == PLAIN_RUNS
    if is_check_due and may_call_plan(wrapper, name):
        usage.usable.add(name)
        return function_call(name)
    usage.plain_runs[name] += 1
    return None


def without_function_call(sql: str) -> str:
    """Undo ``choose_call``: replace the call of a cached plan with its statement."""
    for name in PLANNED_FOR_DJANGO:
        sql = sql.replace(function_call(name), statement(name))
    return sql


def list_optional_functions() -> list[str]:
    """Return the functions that ``choose_call`` does without if they are missing or forbidden."""
    return list(map(function_name, PLANNED_FOR_DJANGO))


def forget_cached_plans() -> None:
    """Have all connections look for the functions again, because the schema may have changed."""
    _usages.clear()


def may_call_plan(wrapper: BaseDatabaseWrapper, name: str) -> bool:
    """Return whether the function of the statement ``name`` is usable."""
    wrapper.validate_no_broken_transaction()
    # Bypass Django's cursors, or a test's count of queries would depend on the tests before it.
    with wrapper.wrap_database_errors, NumberedCursor(wrapper.connection) as cursor:
        cursor.execute(statement("roles/may_call_plan"), {"function": function_name(name)})
        return any(is_usable for (is_usable,) in cursor)


def _has_long_array(name: str, params: Mapping[str, Any]) -> bool:
    arrays = (params[key] or () for key in _list_array_parameters(name))
    # An array of numbers may already be text: see ``bigints``.
    lengths = (array.count(",") + 1 if isinstance(array, str) else len(array) for array in arrays)
    return max(lengths, default=0) > LONGEST_ARRAY


@cache
def _list_array_parameters(name: str) -> list[str]:
    return [key for key, kind in parameter_types(name).items() if kind.endswith("[]")]
