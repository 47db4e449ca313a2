"""CSV export of jobs and the audit log, streamed so that memory use stays constant."""

from __future__ import annotations

import csv
import json
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Final

from django.db.models import QuerySet
from django.http import StreamingHttpResponse

from ...definitions.arguments.guards import unguard_payload
from ...definitions.arguments.masking import redact_arguments
from ...models import BulkAct

#: The maximum number of rows in a file.
EXPORTED_AT_MOST: Final = 100_000

_JOB_COLUMNS: Final = (
    "id",
    "job_name",
    "status",
    "queue_name",
    "tenant_id",
    "priority",
    "attempt",
    "max_attempts",
    "created_at",
    "scheduled_at",
    "locked_at",
    "completed_at",
    "locked_by",
    "held_by",
    "error_class",
)
_PAYLOAD_COLUMNS: Final = ("error_message", "payload")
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


def export_jobs(
    pages: Callable[[], Iterable[list[Any]]], *, shows_payloads: bool, shows_workers: bool
) -> StreamingHttpResponse:
    """Return a CSV file of the jobs that ``pages`` yields, without columns the user can't see."""
    columns = tuple(name for name in _JOB_COLUMNS if shows_workers or name != "locked_by")
    if shows_payloads:
        columns += _PAYLOAD_COLUMNS
    return _download("jobs", pages(), columns)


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
    return _download("log", pages(), columns)


def _download(
    name: str, pages: Iterable[list[Any]], columns: tuple[str, ...]
) -> StreamingHttpResponse:
    return StreamingHttpResponse(
        _lines(pages, columns),
        content_type="text/csv; charset=utf-8",
        headers={"Content-Disposition": f'attachment; filename="{name}.csv"'},
    )


def _lines(pages: Iterable[list[Any]], columns: tuple[str, ...]) -> Iterator[str]:
    writer: Any = csv.writer(_Echo())
    yield writer.writerow(columns)
    for row in islice(chain.from_iterable(pages), EXPORTED_AT_MOST):
        yield writer.writerow([_format_cell(row, column) for column in columns])


def _format_cell(row: Any, column: str) -> Any:
    if column == "payload":
        # The job list's query adds ``small_payload``, which is None if the payload is too large.
        payload = getattr(row, "small_payload", None)
        value = redact_arguments(row.job_name, unguard_payload(payload))
    else:
        value = getattr(row, column, None)
    if isinstance(value, dict):
        return json.dumps(value, ensure_ascii=False)
    if not isinstance(value, str):
        return value
    # A terminal that prints the file would obey an escape sequence.
    text = value.replace("\x1b", "\\x1b")
    return f"'{text}" if text.startswith(_FORMULA_PREFIXES) else text
