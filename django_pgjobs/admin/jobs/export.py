"""The job list as a CSV file. It has the list's jobs and errors, and masks what the list masks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from django.db import models
from django.http import StreamingHttpResponse

from ...arguments.payloads import allowing_nul
from ...arguments.typed_text import format_input_text
from ...definitions.privacy.masking import REDACTED
from ...exceptions import InvalidPayload
from ...models import ActiveJob
from ...operations.access.actors import display_message
from ...operations.actions.selection import batched
from ..common.csv_export import download
from .columns import mask_payload
from .facts import AFTER_FAILURE, last_attempts
from .filters import JobListFilter
from .lists import State
from .paging import LARGE_PAYLOAD_BYTES, read_page

_COLUMNS: Final = (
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

#: Spreadsheets refuse or split a cell that is much longer.
_MAX_CELL_LENGTH: Final = 32_000

#: The number of large payloads that are in memory at once.
_LARGE_PAYLOADS_AT_ONCE: Final = 10


def export_jobs(
    jobs: dict[Any, models.QuerySet[Any]],
    state: State | None,
    job_filter: JobListFilter,
    *,
    shows_workers: bool,
) -> StreamingHttpResponse:
    """Return the file, without the columns that the user may not see."""
    columns = tuple(name for name in _COLUMNS if shows_workers or name != "locked_by")
    if job_filter.shows_payloads:
        columns += _PAYLOAD_COLUMNS
    return download("jobs", _read_pages(jobs, state, job_filter), columns)


def _read_pages(
    jobs: dict[Any, models.QuerySet[Any]], state: State | None, job_filter: JobListFilter
) -> Iterator[list[Any]]:
    """Yield the jobs of each page, with an attribute for each column.

    This runs after the view has returned, so only the querysets in ``jobs`` know the shard.
    """
    position: str | None = None
    while True:
        page = read_page(jobs, state, job_filter, position=position, size=1_000)
        for model, table in jobs.items():
            rows = {job.pk: job for job in page.jobs if isinstance(job, model)}
            if model is ActiveJob:
                _add_errors(rows, table.db, shows_payloads=job_filter.shows_payloads)
            if job_filter.shows_payloads:
                _add_private_cells(rows, table)
        yield page.jobs
        position = page.next
        if position is None:
            return


def _add_errors(rows: dict[int, Any], database: str, *, shows_payloads: bool) -> None:
    """Give unfinished jobs the error of their last attempt. A finished job has it in its row."""
    failed = [job for job in rows.values() if job.status in AFTER_FAILURE]
    for attempt in last_attempts(failed, shows_payloads=shows_payloads).using(database):
        rows[attempt.job_id].error_class = attempt.error_class
        if shows_payloads:
            rows[attempt.job_id].error_message = attempt.error_message


def _add_private_cells(rows: dict[int, Any], table: models.QuerySet[Any]) -> None:
    """Replace each job's error message and payload by the text of its cell."""
    for job in rows.values():
        job.error_message = display_message(getattr(job, "error_message", None))
        job.payload = _format_payload(job.small_payload, job.job_name)
    large = [job.pk for job in rows.values() if job.payload_size >= LARGE_PAYLOAD_BYTES]
    for ids in batched(large, _LARGE_PAYLOADS_AT_ONCE):
        for job_id, payload in table.filter(pk__in=ids).values_list("pk", "payload"):
            rows[job_id].payload = _format_payload(payload, rows[job_id].job_name)


def _format_payload(payload: Any, job_name: str) -> str:
    masked = mask_payload(payload, job_name)
    if isinstance(masked, dict):
        masked = {name: REDACTED if value is ... else value for name, value in masked.items()}
    try:
        with allowing_nul():
            text = format_input_text(masked)
    except InvalidPayload:
        # A job that was enqueued in SQL can have a value that Python's enqueue refuses.
        text = str(masked)
    return text if len(text) <= _MAX_CELL_LENGTH else f"{text[:_MAX_CELL_LENGTH]}…"
