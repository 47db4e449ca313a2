"""Replace stored values in batches, without waiting for locks or undoing concurrent changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from django.db import transaction
from django.db.models import Case, F, Q, Value, When
from django.db.models.functions import Cast

from ...conf import get_connection
from ...store.connections.hidden_values import bound_on_server

#: A batch ends at this many rows or characters. It is kept small because its rows are locked
#: while it is written, which delays the renewal of their leases.
_MAX_ROWS: Final = 100
_MAX_CHARACTERS: Final = 2**22


class Change(NamedTuple):
    """A model instance as it was read, and the new values of some of its columns."""

    row: Any
    columns: dict[str, Any]


def in_batches(changes: Iterable[Change]) -> Iterator[list[Change]]:
    """Group changes for ``write_changes``."""
    batch: list[Change] = []
    size = 0
    for change in changes:
        batch.append(change)
        size += len(str(change.columns))
        if len(batch) >= _MAX_ROWS or size >= _MAX_CHARACTERS:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def write_changes(changes: list[Change], key: str) -> int:
    """Write the rows of one table that are neither locked nor changed, and return how many.

    ``key`` is the first column of an index. With the model's primary key, it identifies a row.
    """
    connection = get_connection()
    model = type(changes[0].row)
    names = sorted({name for change in changes for name in change.columns})
    with transaction.atomic(using=connection.alias), bound_on_server(connection):
        # Skip locked rows: a handler's transaction may lock its saved cursor for hours.
        locked = _select(changes, key).only(key, *names).select_for_update(skip_locked=True)
        current = {_identify(row, key): row for row in locked}
        valid = [
            change
            for change in changes
            if _is_unchanged(change, current.get(_identify(change.row, key)))
        ]
        if valid:
            values = {name: _new_values(valid, key, model._meta.get_field(name)) for name in names}
            _select(valid, key).update(**values)
    return len(valid)


def _identify(row: Any, key: str) -> tuple[Any, Any]:
    return row.pk, getattr(row, key)


def _select(changes: list[Change], key: str) -> Any:
    """Return a queryset of the changes' rows. The filter on ``key`` lets it use the index."""
    rows = [change.row for change in changes]
    indexed = type(rows[0]).objects.filter(**{f"{key}__in": [getattr(row, key) for row in rows]})
    return indexed.filter(pk__in=[row.pk for row in rows])


def _is_unchanged(change: Change, stored: Any) -> bool:
    """Return whether the row was locked, and its columns are as they were first read."""
    return stored is not None and all(
        getattr(stored, name) == getattr(change.row, name) for name in change.columns
    )


def _new_values(changes: list[Change], key: str, field: Any) -> Case:
    """Return a CASE expression with each row's new value of a field, for a single UPDATE."""
    cases = [
        When(
            Q((key, getattr(row, key)), pk=row.pk),
            then=Cast(Value(columns[field.name], field), field),
        )
        for row, columns in changes
        if field.name in columns
    ]
    return Case(*cases, default=F(field.name), output_field=field)
