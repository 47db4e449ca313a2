"""Keyset pagination over two tables: pages that cost the same however far back they are.

A page begins after the key of the last row before it, so that no row is counted or skipped, and
new rows do not shift the pages. Where no index fits all filters, a look at a table ends after so
many rows, found or not, and the next page goes on from there.

Partition pruning: the look for that last row also finds how old the rows up to it are, so that
only their partitions are planned for the statement that reads whole rows.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta, timezone
from typing import Any, Final, TypeAlias

from django.conf import settings
from django.core.exceptions import ValidationError
from django.db import connections, models
from django.db.models import ExpressionWrapper, F, FloatField, Func, Min, TextField, Value, Window
from django.db.models.lookups import GreaterThan, GreaterThanOrEqual, LessThan, LessThanOrEqual

from ...store.bundles import Bundle
from ...store.maintenance.partitions import CLOCK_SKEW
from .base import is_storable

#: Values of the columns of a keyset, of one row.
Key: TypeAlias = list[Any]

#: Most rows that one look examines when no index fits all filters.
EXAMINED_AT_MOST: Final = 100_000

#: A short look examines so many times fewer.
_SHORTER: Final = 20


@dataclass(frozen=True, slots=True)
class Keyset:
    """An order of rows that an index has, and so a way to cut it into pages.

    Attributes:
        columns: the last makes each row unique.
        descending: all of them.
        partitioned_by: the column of the table's partitions, if it has some.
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
        """Return the rows behind one."""
        return rows.filter(self._compare(rows, LessThan if self.descending else GreaterThan, key))

    def until(self, rows: models.QuerySet[Any], last: Any) -> models.QuerySet[Any]:
        """Return the rows up to one, and that one."""
        if horizon := getattr(last, "horizon", None):
            # With room to spare: without USE_TZ it may be an hour off when the clocks go back.
            rows = rows.filter(**{f"{self.partitioned_by}__gte": horizon - CLOCK_SKEW})
        lookup = GreaterThanOrEqual if self.descending else LessThanOrEqual
        return rows.filter(self._compare(rows, lookup, self.key_of(last)))

    def with_offset(self, rows: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return the rows, with the ``utc_offset`` of a naive time that they are ordered by.

        Without it, a key in the hour that comes twice when the clocks go back would be ambiguous.
        """
        if settings.USE_TZ or not isinstance(self.fields(rows.model)[0], models.DateTimeField):
            return rows
        seconds = Func(Value("timezone"), F(self.columns[0]), function="date_part")
        annotated: models.QuerySet[Any] = rows.annotate(
            utc_offset=ExpressionWrapper(seconds, FloatField())
        )
        return annotated

    def key_of(self, row: Any) -> Key:
        """Return the key of a row."""
        key = [getattr(row, name) for name in self.columns]
        if (seconds := getattr(row, "utc_offset", None)) is not None:
            key[0] = key[0].replace(tzinfo=timezone(timedelta(seconds=seconds)))
        return key

    def fields(self, model: type[models.Model]) -> list[Any]:
        """Return the fields of the columns, of their own types."""
        fields: list[Any] = [model._meta.get_field(name) for name in self.columns]
        return [field.output_field if field.generated else field for field in fields]

    @property
    def _ordering(self) -> list[str]:
        return [f"-{name}" if self.descending else name for name in self.columns]

    def _compare(self, rows: models.QuerySet[Any], lookup: Any, key: Key) -> Any:
        # A comparison of rows, which an index understands; one of its parts at a time it does not.
        values = [
            Value(value, output_field=field)
            for value, field in zip(key, self.fields(rows.model), strict=True)
        ]
        ours = Func(*map(F, self.columns), function="ROW", output_field=TextField())
        return lookup(ours, Func(*values, function="ROW", output_field=TextField()))


@dataclass(frozen=True, slots=True)
class Stretch:
    """Rows found by one scan of a table.

    Attributes:
        rows: at most as many as were asked for.
        end: where the next look begins; None when there is nothing more.
        is_cut: it has examined as many rows as it may, and there are more.
    """

    rows: list[Any]
    end: Key | None
    is_cut: bool = False


@dataclass(frozen=True, slots=True)
class Scan:
    """The next rows of a table.

    Attributes:
        rows: that match.
        keyset: their order.
        after: where the last look ended; None for the beginning.
        examined: the rows that the index finds, of which ``rows`` are some; None where it finds
            them all.
        is_common: many of those are likely to match, so that a short look is tried first.
        shown: returns rows with the columns that the page needs.
    """

    rows: models.QuerySet[Any]
    keyset: Keyset
    after: Key | None
    examined: models.QuerySet[Any] | None = None
    is_common: bool = False
    shown: Callable[[models.QuerySet[Any]], models.QuerySet[Any]] = models.QuerySet.all

    def border(self, limit: int) -> models.QuerySet[Any]:
        """Return the row at which the scan for a page stops; none if the rows end before."""
        if self.examined is None and self.keyset.partitioned_by is None:
            return self.rows.none()
        if self.examined is None:
            rows, most = self.keyset.with_horizon(self.rows), limit + 1
        elif self.is_common:
            rows, most = self.keyset.with_horizon(self.examined), EXAMINED_AT_MOST // _SHORTER + 1
        else:
            rows, most = self.examined, EXAMINED_AT_MOST
        # Not values_list(): Django would order by what it selects. For times that is an
        # expression, which no index has.
        return self._rest(rows).only(*self.keyset.columns)[most - 1 : most]

    def until(self, border: Any) -> models.QuerySet[Any]:
        """Return the rows that match, up to a row if one is given."""
        rows = self.shown(self._rest(self.rows))
        return self.keyset.until(rows, border) if border else rows

    def _rest(self, rows: models.QuerySet[Any]) -> models.QuerySet[Any]:
        rows = self.keyset.with_offset(self.keyset.order(rows))
        return rows if self.after is None else self.keyset.after(rows, self.after)


def read_stretches(scans: Mapping[str, Scan], *, limit: int) -> dict[str, Stretch]:
    """Read at most ``limit`` rows of each table, by the names that the scans have."""
    if not scans:
        return {}
    # Their own database: a CSV file is read when the view has left its shard.
    (alias,) = {scan.rows.db for scan in scans.values()}
    bundle = Bundle(connections[alias])
    asked = {name: bundle.first(scan.border(limit)) for name, scan in scans.items()}
    borders = {name: border() for name, border in asked.items()}
    found = {name: bundle.rows(scans[name].until(borders[name])[: limit + 1]) for name in scans}
    stretches = {
        name: _stretch_of(scan.keyset, found[name](), borders[name], limit)
        for name, scan in scans.items()
    }
    longer = {
        name: replace(scan, is_common=False)
        for name, scan in scans.items()
        if scan.is_common and stretches[name].is_cut
    }
    return stretches | read_stretches(longer, limit=limit)


def _stretch_of(keyset: Keyset, found: list[Any], border: Any, limit: int) -> Stretch:
    if len(found) > limit:
        return Stretch(found[:limit], keyset.key_of(found[limit - 1]))
    return Stretch(found, border and keyset.key_of(border), is_cut=border is not None)


def write_position(ends: Mapping[str, Key | None]) -> str | None:
    """Return where the next page begins in each table, for an address; None after the last one."""
    left = {name: end for name, end in ends.items() if end is not None}
    return json.dumps(left, default=str, separators=(",", ":")) if left else None


def read_position(text: str, tables: Iterable[tuple[str, type[models.Model], Keyset]]) -> Any:
    """Return the keys of ``write_position`` by table; None for a text that it has not written.

    Args:
        text: as it came with the address.
        tables: name, model and keyset of each that the list shows.
    """
    try:
        given = json.loads(text)
        return {
            name: _read_key(given[name], model, keyset)
            for name, model, keyset in tables
            if name in given
        } or None
    except (ValueError, TypeError, OverflowError, RecursionError, ValidationError):
        return None


def _read_key(values: Any, model: type[models.Model], keyset: Keyset) -> Key:
    if not isinstance(values, list):
        raise TypeError
    fields = keyset.fields(model)
    key = [field.to_python(value) for field, value in zip(fields, values, strict=True)]
    if None in key or not all(map(is_storable, key)):
        raise ValueError
    return key
