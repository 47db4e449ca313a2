"""CSV files, such as the audit log's, streamed so that memory use stays constant."""

from __future__ import annotations

import csv
import json
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any, Final

from django.db.models import QuerySet
from django.http import StreamingHttpResponse

from ...models import BulkAct

#: The maximum number of rows in a file.
EXPORTED_AT_MOST: Final = 100_000

_LOG_COLUMNS: Final = (
    "id",
    "acted_at",
    "actor",
    "origin",
    "act",
    "subject",
    "jobs",
    "reason",
    "details",
)

#: Spreadsheets run a cell that starts with one of these as a formula.
_FORMULA_PREFIXES: Final = ("=", "+", "-", "@", "\t", "\r")


class _Echo:
    """A file-like object that returns what is written to it."""

    def write(self, text: str) -> str:
        return text


def export_log(entries: QuerySet[Any], *, shows_origins: bool) -> StreamingHttpResponse:
    """Return a CSV file of audit log entries, newest first."""

    def pages() -> Iterator[list[Any]]:
        rest = newest = entries.only(*_LOG_COLUMNS).order_by("-pk")
        while page := list(rest[:1_000]):
            # A bulk action's entry has the number of jobs requested. Export the number changed.
            bulk = BulkAct.objects.using(entries.db).filter(pk__in=[entry.pk for entry in page])
            changed_counts = dict(bulk.values_list("pk", "done"))
            for entry in page:
                entry.jobs = changed_counts.get(entry.pk, entry.jobs)
            yield page
            rest = newest.filter(pk__lt=page[-1].pk)

    columns = tuple(name for name in _LOG_COLUMNS if shows_origins or name != "origin")
    return download("log", pages(), columns)


def download(
    name: str, pages: Iterable[list[Any]], columns: tuple[str, ...]
) -> StreamingHttpResponse:
    """Return a CSV file with a line for each object in ``pages``, whose attributes it reads."""
    return StreamingHttpResponse(
        _lines(pages, columns),
        content_type="text/csv; charset=utf-8",
        headers={"Content-Disposition": f'attachment; filename="{name}.csv"'},
    )


def _lines(pages: Iterable[list[Any]], columns: tuple[str, ...]) -> Iterator[str]:
    writer: Any = csv.writer(_Echo())
    yield writer.writerow(columns)
    for row in islice(chain.from_iterable(pages), EXPORTED_AT_MOST):
        yield writer.writerow([_format_cell(getattr(row, column, None)) for column in columns])


def _format_cell(value: Any) -> Any:
    if isinstance(value, dict):
        return json.dumps(value, ensure_ascii=False)
    if not isinstance(value, str):
        return value
    # A terminal that prints the file would obey an escape sequence.
    text = value.replace("\x1b", "\\x1b")
    return f"'{text}" if text.startswith(_FORMULA_PREFIXES) else text
