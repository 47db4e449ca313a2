"""Read a table page by page, and finish even though it keeps growing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from django.db.models import QuerySet

from ...utils.terminal import count_for_progress, note_progress


def page_keys(rows: QuerySet[Any], size: int, key: str = "pk", step: str = "") -> Iterator[Any]:
    """Yield sorted lists of keys, up to the highest one that exists when this starts.

    If ``step`` is given, progress is reported with that label, such as "Searching jobs".
    """
    last = rows.model.objects.using(rows.db).order_by(key).values_list(key).last()
    existing = rows.filter(**{f"{key}__lte": last[0]}) if last else rows.none()
    keys = existing.order_by(key)
    remaining = keys
    count = 0
    total = count_for_progress(keys.count) if step else None
    while page := [value for (value,) in remaining.values_list(key)[:size]]:
        yield page
        if step:
            count += len(page)
            note_progress(step, count, total)
        # Stop at a short page: new rows with random keys, such as Celery's, also arrive below the
        # highest key.
        if len(page) != size:
            return
        remaining = keys.filter(**{f"{key}__gt": page[-1]})


def page_rows(rows: QuerySet[Any], size: int, key: str = "pk") -> Iterator[Any]:
    """Like ``page_keys``, but yield each row."""
    for page in page_keys(rows, size, key):
        yield from rows.filter(**{f"{key}__in": page})


def page_window(rows: QuerySet[Any], size: int) -> Iterator[Any]:
    """Like ``page_rows``, for a bounded range of rows with a costly filter, which runs once.

    With a LIMIT, the server may filter all remaining rows of the range again for each page.
    """
    keys = sorted(rows.values_list("pk", flat=True))
    table = rows.model.objects.using(rows.db)
    for start in range(0, len(keys), size):
        yield from table.filter(pk__in=keys[start : start + size])
