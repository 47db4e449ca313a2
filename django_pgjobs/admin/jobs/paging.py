"""Reading one page of the job list from both tables.

Each table is scanned separately, in the order of an index, and the results are merged. A
*position* is the text in the URL that says where the next page starts in each table: after the row
with a given *key*, which is its values in the sort columns.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from django.db import models
from django.db.models import Case, F, Func, IntegerField, When

from ...models import ActiveJob, CompletedJob
from ...schema.mail_names import EMAIL_JOBS
from ...states import EVENT_JOBS
from ..common.keysets import Key, Scan, ScanResult, read_position, write_position
from .filters import JobListFilter
from .lists import LISTS_BY_STATE, WHOLE_TABLE_LISTS, JobList, State

#: The list doesn't read payloads of this many bytes or more.
LARGE_PAYLOAD_BYTES: Final = 8_000


@dataclass(frozen=True, slots=True)
class Page:
    """A page of the list.

    Attributes:
        jobs: The jobs on the page.
        next: The position of the next page, or None on the last page.
        is_cut: A scan stopped at its row limit, so more jobs may match.
    """

    jobs: list[Any]
    next: str | None
    is_cut: bool


def read_page(
    jobs: dict[Any, models.QuerySet[Any]],
    state_or_list: State | JobList | None,
    job_filter: JobListFilter,
    *,
    position: str | None,
    size: int,
    is_short: bool = False,
) -> Page:
    """Read a page of the list.

    Args:
        jobs: The jobs that the user may see, by model.
        state_or_list: A list or its state, or None for all jobs in both tables.
        job_filter: The filter.
        position: ``next`` of the previous page, or None for the first page.
        size: Jobs per page.
        is_short: Examine fewer rows than usual.
    """
    # If the search text could also be job ids, read those jobs separately. They lead the first
    # page.
    jobs_by_id = []
    if by_id := job_filter.search.by_id:
        id_filter = replace(job_filter, search=by_id)
        jobs_by_id = read_page(jobs, state_or_list, id_filter, position=None, size=size).jobs
        jobs = {
            model: rows.exclude(pk__in=[job.pk for job in jobs_by_id])
            for model, rows in jobs.items()
        }
    # Choose the tables that the user may see and that can have matches, and scan each.
    lists = {
        _table_name(job_list): job_list
        for job_list in _lists_to_read(state_or_list)
        if job_list.model in jobs and job_filter.can_match_status(job_list.status)
    }
    tables = [(name, job_list.model, job_list.keyset) for name, job_list in lists.items()]
    # By table, the key after which this page starts. An invalid position means the first page.
    starts: dict[str, Key] = {}
    if position:
        starts = read_position(position, tables) or {}
    is_first_page = not starts
    results: dict[str, ScanResult] = {}
    for name, job_list in lists.items():
        # A table that is missing from the position has been read to its end.
        if is_first_page or name in starts:
            scan = _build_scan(job_list, jobs[job_list.model], job_filter, starts.get(name))
            results[name] = replace(scan, is_short=is_short).read(size)
    # Merge the results. If both tables were read, each is sorted by descending id.
    matches = [job for result in results.values() for job in result.rows]
    if len(lists) > 1:
        matches.sort(key=lambda job: -job.pk)
    page_jobs = matches[:size]
    ends = {
        name: _next_start(lists[name], results[name], page_jobs, starts.get(name))
        for name in results
    }
    if is_first_page:
        page_jobs = jobs_by_id + page_jobs
    # Unless the scans share a snapshot, a job that finishes between them is found twice.
    unique_jobs = {job.pk: job for job in page_jobs}
    return Page(
        jobs=list(unique_jobs.values()),
        next=write_position(ends),
        is_cut=any(result.is_cut for result in results.values()),
    )


def _lists_to_read(state_or_list: State | JobList | None) -> tuple[JobList, ...]:
    if isinstance(state_or_list, JobList):
        return (state_or_list,)
    return (LISTS_BY_STATE[state_or_list],) if state_or_list else WHOLE_TABLE_LISTS


def _build_scan(
    job_list: JobList, jobs: models.QuerySet[Any], job_filter: JobListFilter, after: Key | None
) -> Scan:
    """Return the query for one table's part of the page."""
    column_filters = job_filter.column_filters(job_list.model)
    has_search_terms = not job_filter.search.has_only_columns
    return Scan(
        job_filter.narrow(job_list.select(jobs)),
        job_list.keyset,
        after,
        candidates=job_list.candidates(jobs, column_filters, has_search_terms=has_search_terms),
        # Without any filter, many candidates are likely to match.
        tries_short_first=not has_search_terms and not column_filters,
        select_columns=partial(_without_large_columns, shows_payloads=job_filter.shows_payloads),
    )


def _next_start(
    job_list: JobList,
    result: ScanResult,
    page_jobs: list[ActiveJob | CompletedJob],
    start: Key | None,
) -> Key | None:
    """Return where the next page starts in a table. Not every row read may fit on this page."""
    from_table = [job for job in page_jobs if isinstance(job, job_list.model)]
    if len(from_table) == len(result.rows):
        return result.end
    if from_table:
        return job_list.keyset.key_of(from_table[-1])
    # None of the table's rows were shown, so continue from just before the first one.
    # This happens only when both tables are merged, and then the key is the id, descending.
    return start if start is not None else [result.rows[0].pk + 1]


def _without_large_columns(
    jobs: models.QuerySet[Any], *, shows_payloads: bool
) -> models.QuerySet[Any]:
    """Defer the large columns, and annotate ``payload_size`` and ``small_payload``."""
    fields = {field.name for field in jobs.model._meta.fields}
    jobs = jobs.defer(*fields & {"payload", "meta", "result", "log"})
    if not shows_payloads:
        return jobs
    size = Func(F("payload"), function="pg_column_size", output_field=IntegerField())
    # For a large outbox event or email, drop the body, so that the list can show the rest.
    without_data = Func(F("payload"), template="%(expressions)s - 'data'")
    without_content = Func(F("payload"), template="%(expressions)s - 'content'")
    small = Case(
        When(payload_size__lt=LARGE_PAYLOAD_BYTES, then=F("payload")),
        When(job_name__in=EVENT_JOBS, then=without_data),
        When(job_name__in=EMAIL_JOBS, then=without_content),
    )
    light: models.QuerySet[Any] = jobs.annotate(payload_size=size, small_payload=small)
    return light


def _table_name(job_list: JobList) -> str:
    return str(job_list.model._meta.model_name)
