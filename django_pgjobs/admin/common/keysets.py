"""Keyset pagination: every page costs the same, however far back it is.

A row's *key* is its values in the sort columns. A page starts after the key of the previous page's
last row, so no rows are counted or skipped, and new rows don't shift the pages.

If no index covers all filters, a scan stops after a fixed number of rows, whether or not they
matched, and the next page continues from there. So a scan takes two queries. The first finds the
*boundary*, the last row that the scan may examine. The second reads the matching rows up to it.

On a partitioned table, the first query also finds the *horizon*: the oldest partition key among
the rows up to the boundary. The second uses it as a lower bound, so that the planner can prune the
older partitions.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta, timezone
from typing import Any, Final, TypeAlias

from django.conf import settings
from django.core.exceptions import ValidationError
from django.db import models
from django.db.models import ExpressionWrapper, F, FloatField, Func, Min, TextField, Value, Window
from django.db.models.lookups import GreaterThan, GreaterThanOrEqual, LessThan, LessThanOrEqual

from ...store.history import CLOCK_SKEW
from .base import is_storable

#: The values of a keyset's columns in one row.
Key: TypeAlias = list[Any]

#: The maximum number of rows that a scan examines when no index covers all filters.
EXAMINED_AT_MOST: Final = 100_000

#: A short scan examines this many times fewer rows than ``EXAMINED_AT_MOST``.
_SHORT_SCAN_DIVISOR: Final = 20


@dataclass(frozen=True, slots=True)
class Keyset:
    """A sort order that an index provides, and that can therefore be paginated.

    Attributes:
        columns: The sort columns. The last one makes the key unique.
        descending: Applies to all columns.
        partitioned_by: The partition key, if the table is partitioned.
    """

    columns: tuple[str, ...]
    descending: bool = False
    partitioned_by: str | None = None

    def order(self, rows: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return the rows in this order."""
        return rows.order_by(*self._ordering)

    def with_horizon(self, rows: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Annotate ``horizon``, the running minimum of the partition key, for pruning."""
        if self.partitioned_by is None:
            return rows
        oldest = Window(Min(self.partitioned_by), order_by=self._ordering)
        annotated: models.QuerySet[Any] = rows.annotate(horizon=oldest)
        return annotated

    def after(self, rows: models.QuerySet[Any], key: Key) -> models.QuerySet[Any]:
        """Return the rows that come after ``key``."""
        return rows.filter(self._compare(rows, LessThan if self.descending else GreaterThan, key))

    def until(self, rows: models.QuerySet[Any], last: models.Model) -> models.QuerySet[Any]:
        """Return the rows up to and including ``last``."""
        if horizon := getattr(last, "horizon", None):
            # Leave a margin: without USE_TZ, the time can be an hour off when DST ends.
            rows = rows.filter(**{f"{self.partitioned_by}__gte": horizon - CLOCK_SKEW})
        lookup = GreaterThanOrEqual if self.descending else LessThanOrEqual
        return rows.filter(self._compare(rows, lookup, self.key_of(last)))

    def with_offset(self, rows: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Annotate ``utc_offset`` if the rows are ordered by a naive datetime.

        Without the offset, a key in the hour that repeats when DST ends would be ambiguous.
        """
        if settings.USE_TZ or not isinstance(self.fields(rows.model)[0], models.DateTimeField):
            return rows
        seconds = Func(Value("timezone"), F(self.columns[0]), function="date_part")
        annotated: models.QuerySet[Any] = rows.annotate(
            utc_offset=ExpressionWrapper(seconds, FloatField())
        )
        return annotated

    def key_of(self, row: models.Model) -> Key:
        """Return the key of a row."""
        key = [getattr(row, name) for name in self.columns]
        if (seconds := getattr(row, "utc_offset", None)) is not None:
            key[0] = key[0].replace(tzinfo=timezone(timedelta(seconds=seconds)))
        return key

    def fields(self, model: type[models.Model]) -> list[Any]:
        """Return the field of each column; for a generated column, its output field."""
        fields: list[Any] = [model._meta.get_field(name) for name in self.columns]
        return [field.output_field if field.generated else field for field in fields]

    @property
    def _ordering(self) -> list[str]:
        return [f"-{name}" if self.descending else name for name in self.columns]

    def _compare(self, rows: models.QuerySet[Any], lookup: Any, key: Key) -> Any:
        # PostgreSQL can use an index for a row comparison, but not for its column-by-column form.
        values = [
            Value(value, output_field=field)
            for value, field in zip(key, self.fields(rows.model), strict=True)
        ]
        row = Func(*map(F, self.columns), function="ROW", output_field=TextField())
        return lookup(row, Func(*values, function="ROW", output_field=TextField()))


@dataclass(frozen=True, slots=True)
class ScanResult:
    """The rows that one scan of a table found.

    Attributes:
        rows: No more than were requested.
        end: The key after which the next scan starts, or None at the end of the table.
        is_cut: The scan stopped at its limit of examined rows, and more rows follow.
    """

    rows: list[Any]
    end: Key | None
    is_cut: bool = False


@dataclass(frozen=True, slots=True)
class Scan:
    """A query for the next page of one table.

    Attributes:
        rows: The rows that match all filters.
        keyset: Their order.
        after: The key at which the previous scan ended, or None for the first page.
        candidates: The rows that an index finds, among which the scan looks for ``rows``. None if
            the scan needs no limit, as when the index finds exactly ``rows``.
        tries_short_first: Many candidates are likely to match, so a short scan may fill the page.
            If it doesn't, a full scan follows.
        is_short: Rows are slow to examine, so only a short scan is done.
        select_columns: Narrows a queryset to the columns that the page needs.
    """

    rows: models.QuerySet[Any]
    keyset: Keyset
    after: Key | None
    candidates: models.QuerySet[Any] | None = None
    tries_short_first: bool = False
    is_short: bool = False
    select_columns: Callable[[models.QuerySet[Any]], models.QuerySet[Any]] = models.QuerySet.all

    def read(self, limit: int) -> ScanResult:
        """Read up to ``limit`` rows."""
        boundary = self._find_boundary(limit)
        rows = self.select_columns(self._remaining_rows(self.rows))
        if boundary:
            rows = self.keyset.until(rows, boundary)
        # Read one extra row, to find out whether another page follows.
        matches = list(rows[: limit + 1])
        if len(matches) > limit:
            return ScanResult(matches[:limit], self.keyset.key_of(matches[limit - 1]))
        if boundary is None:
            return ScanResult(matches, end=None)
        if self.tries_short_first and not self.is_short:
            # The short scan that was tried first didn't fill the page, so do a full one.
            return replace(self, tries_short_first=False).read(limit)
        return ScanResult(matches, self.keyset.key_of(boundary), is_cut=True)

    def _find_boundary(self, limit: int) -> models.Model | None:
        """Return the row at which the scan must stop, or None if it can run to the end."""
        if self.candidates is None and self.keyset.partitioned_by is None:
            return None
        if self.candidates is None:
            # An index finds exactly the matches. The boundary is only needed for its horizon.
            rows = self.keyset.with_horizon(self.rows)
            max_rows = limit + 1
        elif self.tries_short_first or self.is_short:
            # Examine few rows, either as a first try or because each is slow to examine.
            rows = self.keyset.with_horizon(self.candidates)
            max_rows = EXAMINED_AT_MOST // _SHORT_SCAN_DIVISOR + 1
        else:
            rows = self.candidates
            max_rows = EXAMINED_AT_MOST
        # With values_list(), Django would order by the selected expressions. For datetimes, no
        # index matches those.
        keys = self._remaining_rows(rows).only(*self.keyset.columns)
        return next(iter(keys[max_rows - 1 : max_rows]), None)

    def _remaining_rows(self, rows: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return the rows in order, starting after the previous page."""
        rows = self.keyset.with_offset(self.keyset.order(rows))
        return rows if self.after is None else self.keyset.after(rows, self.after)


def write_position(ends: Mapping[str, Key | None]) -> str | None:
    """Encode, for a URL, where the next page starts in each table. None after the last page."""
    unfinished = {name: end for name, end in ends.items() if end is not None}
    return json.dumps(unfinished, default=str, separators=(",", ":")) if unfinished else None


def read_position(
    text: str, tables: Iterable[tuple[str, type[models.Model], Keyset]]
) -> dict[str, Key] | None:
    """Decode the result of ``write_position``, or return None if ``text`` is invalid.

    ``tables`` gives the name, model and keyset of each table in the list.
    """
    try:
        keys = json.loads(text)
        starts = {
            name: _read_key(keys[name], model, keyset)
            for name, model, keyset in tables
            if name in keys
        }
    except (ValueError, TypeError, OverflowError, RecursionError, ValidationError):
        return None
    return starts or None


def _read_key(values: Any, model: type[models.Model], keyset: Keyset) -> Key:
    if not isinstance(values, list):
        raise TypeError
    fields = keyset.fields(model)
    key = [field.to_python(value) for field, value in zip(fields, values, strict=True)]
    if None in key or not all(map(is_storable, key)):
        raise ValueError
    return key
