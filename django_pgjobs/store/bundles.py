"""Query batching: independent reads in one statement, so in one round trip and one snapshot.

::

    bundle = Bundle(connection)
    vitals = bundle.add(read_vitals, lost_after=lease)
    workers = bundle.rows(JobWorker.objects.all())
    vitals(), workers()     # the first call executes both

Each read becomes a subquery, and they are joined ON false: every row of the result belongs to one
of them, and columns keep their types. The connection's own cursor binds the values, so this is not
for arguments of jobs: see ``hidden_values``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cache
from itertools import pairwise
from typing import Any, Concatenate, Final, ParamSpec, Self, TypeVar

from django.core.exceptions import EmptyResultSet
from django.db import connections
from django.db.models import BooleanField, ExpressionWrapper, Q, QuerySet
from django.db.models.expressions import RawSQL

from ..conf import get_settings
from .connections.placeholders import PLACEHOLDER
from .execute import Executor

P = ParamSpec("P")
T = TypeVar("T")

#: The first column of each subquery. A join keeps no order.
_POSITION: Final = "bundled_position"

#: In a filter of ``Bundle.count_each``: one status after the other.
EACH: Final = RawSQL("asked.status", ())


class Bundle:
    """Reads that are executed together, when the result of one of them is asked for.

    Args:
        connection: to the tables; Django's unless given.
    """

    def __init__(self, connection: Executor | None = None) -> None:
        self._connection = connection or connections[get_settings().database]
        self._waiting: list[_Part] = []

    def add(
        self, read: Callable[Concatenate[Executor, P], T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Callable[[], T]:
        """Add a function of the store that executes one SELECT; return a getter of its result.

        It is called twice: now, to learn its statement, and later, to be given the rows.
        """
        part = _Part()
        with suppress(_Noted):
            read(part, *args, **kwargs)
        if part.sql:
            self._waiting.append(part)

        @cache
        def result() -> T:
            if part in self._waiting:
                _execute(self._connection, self._waiting)
                self._waiting = []
            return read(part, *args, **kwargs)

        return result

    def rows(self, rows: QuerySet[Any]) -> Callable[[], list[Any]]:
        """Add a queryset of model instances; return a getter of their list."""
        return self.add(_fetch_instances, rows)

    def first(self, rows: QuerySet[Any]) -> Callable[[], Any]:
        """As ``rows``, for the first instance or None."""
        found = self.rows(rows[:1])
        return lambda: next(iter(found()), None)

    def counts(self, rows: QuerySet[Any], conditions: Sequence[Q]) -> Callable[[], list[int]]:
        """Add a count of all rows of a queryset, then of those that meet each condition."""
        return self.add(_count, rows, conditions)

    def count_each(self, rows: QuerySet[Any], statuses: Sequence[str]) -> Callable[[], list[int]]:
        """Add a count of a queryset for each status that ``EACH`` stands for, with one plan."""
        return self.add(_count_each, rows, statuses)


class _Noted(Exception):
    """Ends the first call of a read, as soon as its statement is known."""


class _Part:
    """Connection and cursor of one read: notes its statement, and later has its rows."""

    def __init__(self) -> None:
        self.sql = ""
        self.params: list[Any] = []
        self.description: Sequence[Any] = ()
        self.rows: list[tuple[Any, ...]] = []

    def cursor(self) -> AbstractContextManager[Self]:
        return nullcontext(self)

    def execute(self, sql: str, params: Mapping[str, Any] | Sequence[Any]) -> None:
        if self.sql:
            return
        if isinstance(params, Mapping):
            # By position: two statements may use one name for different values.
            params = [params[name] for name in PLACEHOLDER.findall(sql) if name]
            sql = PLACEHOLDER.sub(_unnamed, sql)
        self.sql, self.params = sql, list(params)
        raise _Noted

    def fetchall(self) -> list[tuple[Any, ...]]:
        return self.rows


def _unnamed(placeholder: re.Match[str]) -> str:
    return "%s" if placeholder[1] else placeholder[0]


def _execute(connection: Executor, parts: Sequence[_Part]) -> None:
    """Execute the statements of all parts as one, and give each its columns and rows."""
    first, *others = (
        f"(SELECT row_number() OVER () AS {_POSITION}, * FROM ({part.sql}) AS found) AS part_{n}"  # noqa: S608 # nosec B608
        for n, part in enumerate(parts)
    )
    joins = [f"FULL JOIN {other} ON false" for other in others]
    with connection.cursor() as cursor:
        params = [value for part in parts for value in part.params]
        cursor.execute("\n".join(["SELECT * FROM", first, *joins]), params)
        columns, rows = cursor.description, cursor.fetchall()
    starts = [index for index, column in enumerate(columns) if column[0] == _POSITION]
    for part, (start, end) in zip(parts, pairwise([*starts, len(columns)]), strict=True):
        part.description = columns[start + 1 : end]
        part.rows = [row[1:] for row in sorted(row[start:end] for row in rows if row[start])]


def _count(connection: Executor, rows: QuerySet[Any], conditions: Sequence[Q]) -> list[int]:
    marks = {
        f"is_{number}": ExpressionWrapper(condition, BooleanField())
        for number, condition in enumerate(conditions)
    }
    # With DISTINCT, equal marks would be one row. Without, the key would need a look at each row.
    key = ["pk"] if rows.query.distinct else []
    sql, params = rows.values(*key, **marks).query.get_compiler(using=rows.db).as_sql()
    sums = ", ".join(f"count(*) FILTER (WHERE {mark})" for mark in marks)
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT count(*), {sums} FROM ({sql}) AS marked", params)  # noqa: S608 # nosec B608
        return list(cursor.fetchall()[0])


def _count_each(connection: Executor, rows: QuerySet[Any], statuses: Sequence[str]) -> list[int]:
    key = "pk" if rows.query.distinct else "status"
    sql, params = rows.values(key).query.get_compiler(using=rows.db).as_sql()
    with connection.cursor() as cursor:
        cursor.execute(
            f"SELECT (SELECT count(*) FROM ({sql}) AS marked) "  # noqa: S608 # nosec B608
            "FROM unnest(%s::job_status[]) WITH ORDINALITY AS asked (status) ORDER BY ordinality",
            [*params, list(statuses)],
        )
        return [count for (count,) in cursor.fetchall()]


def _fetch_instances(connection: Executor, rows: QuerySet[Any]) -> list[Any]:
    """Evaluate a queryset as Django does, with deferred fields and annotations."""
    compiler: Any = rows.query.clone().get_compiler(using=rows.db)
    try:
        sql, params = compiler.as_sql()
    except EmptyResultSet:
        return []
    with connection.cursor() as cursor:
        cursor.execute(sql, params)
        found = cursor.fetchall()
    indexes = compiler.klass_info["select_fields"]
    names = [compiler.select[index][0].target.attname for index in indexes]
    instances = []
    for row in compiler.results_iter([found]):
        instance = rows.model.from_db(rows.db, names, [row[index] for index in indexes])
        for name, index in compiler.annotation_col_map.items():
            setattr(instance, name, row[index])
        instances.append(instance)
    return instances
