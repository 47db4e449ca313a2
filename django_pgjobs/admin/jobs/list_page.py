"""The job list, across both tables: tabs with counts, filters, search, pages and bulk buttons.

Each tab lists one *state*. Most states are a value of the column ``status``. But snoozed jobs,
waiting workflows and workflows that retry a step are three states that share one status.
``LISTS_BY_STATE`` maps each state to the ``JobList`` that queries its tab.

Throughout, ``jobs`` maps each of the two job models to the rows that the user may see.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from django.core.exceptions import PermissionDenied
from django.db import models
from django.db.models import Q
from django.http import HttpRequest, HttpResponse, StreamingHttpResponse
from django.utils.http import urlencode
from django.utils.text import Truncator

from ...models.steps import JobStep
from ...monitoring.jobs.steps import count_waits, has_id_in
from ...monitoring.tenant_keys import tenant_labels_for_jobs
from ...operations.access.tenants import tenant_scope
from ...states import FINAL, JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy, ngettext
from ..common.base import ExtraPagesAdmin, may_see_payloads
from ..common.fields import form_errors
from ..common.links import admin_url, is_on_site, optional_url
from ..common.tenancy import shows_tenants
from ..common.timeouts import cached_with_timeout, with_timeout
from ..confirmations import bulk
from ..confirmations.bulk_forms import LIST_PARAMETER
from .columns import COLUMNS, Column, preview_arguments
from .counts import COUNTED_AT_MOST, Count, count_jobs
from .export import export_jobs
from .facts import RowDetails, read_row_details
from .filters import JobFilterForm, JobListFilter
from .lists import (
    ALWAYS_SHOWN,
    LISTS_BY_STATE,
    STATE_DESCRIPTIONS,
    WHOLE_TABLE_LISTS,
    JobList,
    State,
    WorkflowState,
    find_states,
)
from .paging import Page, read_page
from .search_notes import explain_empty
from .tables import visible_jobs

#: Jobs per page.
PAGE: Final = 100

_FILTERS: Final = ("q", "queue", "job", "tenant", "since", "wait")

#: The most wait names that the list of waiting workflows offers.
_WAITS_SHOWN: Final = 20

TITLES: Final[dict[State | None, Any]] = {
    None: gettext_lazy("All jobs"),
    JobStatus.RUNNING: gettext_lazy("Running jobs"),
    JobStatus.PENDING: gettext_lazy("Pending jobs"),
    JobStatus.SCHEDULED: gettext_lazy("Scheduled jobs"),
    JobStatus.FAILED: gettext_lazy("Retrying jobs"),
    WorkflowState.STEP_RETRY: gettext_lazy("Workflows that are retrying a step"),
    JobStatus.RETRYABLE: gettext_lazy("Snoozed jobs"),
    WorkflowState.WAITING: gettext_lazy("Waiting workflows"),
    JobStatus.BLOCKED: gettext_lazy("Blocked jobs"),
    JobStatus.COMPLETED: gettext_lazy("Completed jobs"),
    JobStatus.DEAD: gettext_lazy("Dead jobs"),
    JobStatus.CANCELLED: gettext_lazy("Cancelled jobs"),
}

_RETRYING: Final = frozenset({JobStatus.FAILED, WorkflowState.STEP_RETRY})

#: The labels of each bulk action's two buttons: for the selected jobs, and for all matching ones.
#: Keyed by name, because the hash of a confirmation's lazy label depends on the language.
_BULK_BUTTON_LABELS: Final = {
    "cancel": (gettext_lazy("Cancel selected…"), gettext_lazy("Cancel all %(count)s…")),
    "redrive": (gettext_lazy("Retry selected…"), gettext_lazy("Retry all %(count)s…")),
    "reschedule": (
        gettext_lazy("Reschedule selected…"),
        gettext_lazy("Reschedule all %(count)s…"),
    ),
    "retry": (gettext_lazy("Retry selected…"), gettext_lazy("Retry all %(count)s…")),
    "replay": (gettext_lazy("Replay selected…"), gettext_lazy("Replay all %(count)s…")),
    "move": (gettext_lazy("Move selected…"), gettext_lazy("Move all %(count)s…")),
    "purge": (gettext_lazy("Delete selected…"), gettext_lazy("Delete all %(count)s…")),
}


@dataclass(frozen=True, slots=True)
class Tab:
    """The tab of one state. ``count`` is None if the jobs weren't counted."""

    label: Any
    url: str
    count: str | None
    is_current: bool
    meaning: Any = ""


@dataclass(frozen=True, slots=True)
class BulkButtons:
    """The two buttons of a bulk action: for the selected jobs, and for all matching jobs.

    Both lead to the action's confirmation page.
    ``address_of_all`` is None if no URL selects exactly the list's jobs.
    """

    label: str
    address: str
    label_of_all: str
    address_of_all: str | None
    is_primary: bool


def show_jobs(
    model_admin: ExtraPagesAdmin, request: HttpRequest
) -> HttpResponse | StreamingHttpResponse:
    """Show the job list, or export it as CSV.

    Raises:
        PermissionDenied: The user may not view either table.
    """
    jobs = visible_jobs(model_admin.admin_site, request)
    if not jobs:
        raise PermissionDenied
    shows_payloads = may_see_payloads(request)
    is_tenant_restricted = tenant_scope(request.user) is not None
    form = JobFilterForm(request.GET, shows_payloads=shows_payloads, user=request.user)
    error_message = form_errors(form)
    # Without a valid form there is no filter, and no jobs are read.
    state = None if error_message else form.state
    job_filter = None if error_message else form.wanted
    if job_filter and "csv" in request.GET:
        return export_jobs(jobs, state, job_filter, shows_workers=not is_tenant_restricted)
    # Read the page. If it is empty, explain what was searched.
    result = None
    position = request.GET.get("after")
    notes = []
    if job_filter:
        result = read_page_in_time(jobs, state, job_filter, position, PAGE)
        if result is None:
            error_message = _("The search timed out. Narrow it down by queue, job or time.")
        elif not result.jobs and any(request.GET.get(name) for name in _FILTERS):
            error_message = job_filter.search.hint
            notes = explain_empty(request, form, jobs)
    # The matching jobs, if they all fit on this page.
    all_matches = result.jobs if result and result.next is None and not position else None
    counts = _count_by_state(request, jobs, job_filter, state, all_matches) if job_filter else {}
    tabs = list(_tabs(request, jobs, counts, state))
    wait_tabs = []
    wait_counts = {}
    if job_filter and state == WorkflowState.WAITING:
        wait_counts = _count_by_wait(request, jobs, job_filter, None if position else result)
        wait_tabs = list(_wait_tabs(request, wait_counts, job_filter.wait))
    buttons = []
    is_filter_inexact = False
    if state and job_filter:
        count = wait_counts.get(job_filter.wait) if job_filter.wait else counts.get(state)
        buttons = _offer_bulk_buttons(request, state, job_filter, counts, all_matches, count=count)
        is_filter_inexact = job_filter.as_bulk_parameters(LISTS_BY_STATE[state].model) is None
    shown_page = result or Page(jobs=[], next=None, is_cut=False)
    # What the cells show besides a job's own row, such as its last error.
    row_details = with_timeout(
        lambda: read_row_details(
            shown_page.jobs, shows_payloads=shows_payloads, is_limited=is_tenant_restricted
        )
    )
    form.offer_queues(row_details.queues if row_details else ())
    return model_admin.render(
        request,
        "pgjobs/jobs.html",
        title=_title(form, state, result),
        parents=(),
        form=form,
        problem=error_message,
        notes=notes,
        tabs=tabs,
        wait_tabs=wait_tabs,
        blocked_url=_blocked_url(request, counts) if state == JobStatus.FAILED else None,
        state=state and state.label,
        order_label=_order_label(request, state),
        acts=buttons,
        is_filter_inexact=is_filter_inexact,
        has_unfinished_in_period=bool(job_filter and job_filter.period) and state not in FINAL,
        **_rows_context(request, shown_page, state, row_details),
    )


def _blocked_url(request: HttpRequest, counts: dict[str, Count]) -> str | None:
    """Return the URL of the matching blocked jobs, unless there are known to be none."""
    if counts.get(JobStatus.BLOCKED) == Count(0):
        return None
    return _query_string(request, status=JobStatus.BLOCKED.value)


def read_page_in_time(
    jobs: dict[Any, models.QuerySet[Any]],
    state: State | JobList | None,
    job_filter: JobListFilter,
    position: str | None,
    size: int,
) -> Page | None:
    """Read a page. If that times out, examine fewer rows, so that the user can still continue."""
    read = partial(read_page, jobs, state, job_filter, position=position, size=size)
    return with_timeout(read) or with_timeout(partial(read, is_short=True))


def _count_by_state(
    request: HttpRequest,
    jobs: dict[Any, models.QuerySet[Any]],
    job_filter: JobListFilter,
    current: State | None,
    all_matches: list[Any] | None,
) -> dict[str, Count]:
    """Return the number of jobs in each state, except where counting would be too expensive.

    ``all_matches`` are the jobs of the ``current`` tab, or None if they don't fit on the page.
    """
    lists = {
        str(state): job_list
        for state, job_list in LISTS_BY_STATE.items()
        if job_list.model in jobs
    }

    def count_tabs() -> dict[str, Count]:
        return {
            name: _count_tab(job_list, jobs[job_list.model], replace(job_filter, wait=""))
            for name, job_list in lists.items()
        }

    if job_filter.search.has_only_columns:
        # Cached per user, because a project's get_queryset() can differ for each one.
        key = (request.user.pk, request.build_absolute_uri())
        return cached_with_timeout(request, count_tabs, "counts", key) or {}
    if all_matches is None or job_filter.wait:
        return {}
    if current:
        return {str(current): Count(len(all_matches))}
    states = Counter(map(str, find_states(all_matches)))
    return {name: Count(states[name]) for name in lists}


def _count_tab(
    job_list: JobList, visible_rows: models.QuerySet[Any], job_filter: JobListFilter
) -> Count:
    """Count the matching jobs in one state, among a limited number of rows from an index."""
    column_filters = job_filter.column_filters(job_list.model)
    matching = job_filter.narrow(job_list.select(visible_rows))
    if matching.query.is_empty() or not job_filter.can_match_status(job_list.status):
        return Count(0)
    if job_list.status in FINAL and not column_filters:
        # Stop after enough matches, which is cheap: dead and cancelled jobs have an index, and
        # nearly all other rows are completed. Counting within a fixed number of rows, as below,
        # would find no completed jobs if those rows happened to be all dead.
        return count_jobs(matching.order_by(), roughly=True)
    # Get the rows that the best index finds, or None if counting the matches directly is cheap.
    rows_from_index = job_list.candidates(visible_rows, column_filters, has_search_terms=False)
    if rows_from_index is None:
        return count_jobs(matching.order_by())
    # The index may also find jobs that don't match. Read a limited number of its rows, and count
    # those that pass the filter and belong to this tab.
    # Order by the first column only. Breaking ties would sort all jobs that are due at one time.
    first_column = replace(job_list.keyset, columns=job_list.keyset.columns[:1])
    belongs_to_tab = Q(**column_filters | {"status": job_list.status}) & job_list.extra_filter
    return count_jobs(first_column.order(rows_from_index), belongs_to_tab)


def _count_by_wait(
    request: HttpRequest,
    jobs: dict[Any, models.QuerySet[Any]],
    job_filter: JobListFilter,
    first_page: Page | None,
) -> dict[str, Count]:
    """Count the matching workflows at the most common waits, among a limited number of rows."""
    job_list = LISTS_BY_STATE[WorkflowState.WAITING]
    if job_list.model not in jobs:
        return {}
    visible = jobs[job_list.model]
    if first_page and not job_filter.wait and (first_page.is_cut or first_page.next is None):
        # The page has every match among more rows than a count would examine.
        listed = count_waits(visible.filter(pk__in=[job.pk for job in first_page.jobs]))
        found = with_timeout(lambda: list(listed[:_WAITS_SHOWN])) or []
        return {name: Count(number, first_page.is_cut) for name, number in found}

    def count() -> dict[str, Count]:
        not_due = visible.filter(**job_list.index_condition).order_by("scheduled_at").values("pk")
        examined = visible.filter(has_id_in(not_due[:COUNTED_AT_MOST]))
        is_cut = not_due[COUNTED_AT_MOST:].exists()
        waits = count_waits(replace(job_filter, wait="").narrow(examined))
        return {name: Count(number, is_cut) for name, number in waits[:_WAITS_SHOWN]}

    key = (request.user.pk, request.build_absolute_uri())
    return cached_with_timeout(request, count, "waits", key) or {}


def _wait_tabs(request: HttpRequest, counts: dict[str, Count], current: str) -> Iterator[Tab]:
    link = partial(_query_string, request, status=WorkflowState.WAITING.value)
    yield Tab(label=_("Any wait"), url=link(wait=None), count=None, is_current=not current)
    for name in dict.fromkeys(filter(None, (*counts, current))):
        count = str(counts[name]) if name in counts else None
        yield Tab(label=name, url=link(wait=name), count=count, is_current=name == current)


def _tabs(
    request: HttpRequest,
    jobs: dict[Any, models.QuerySet[Any]],
    counts: dict[str, Count],
    current: State | None,
) -> Iterator[Tab]:
    all_url = _query_string(request, status=None, wait=None)
    yield Tab(label=_("All"), url=all_url, count=None, is_current=current is None)
    for state, job_list in LISTS_BY_STATE.items():
        is_unused = state not in {current, *ALWAYS_SHOWN} and counts.get(str(state)) == Count(0)
        if job_list.model in jobs and state is not None and not is_unused:
            yield Tab(
                label=state.label.capitalize(),
                url=_query_string(request, status=state.value, wait=None),
                count=str(counts[str(state)]) if str(state) in counts else None,
                is_current=state == current,
                meaning=STATE_DESCRIPTIONS[state],
            )


def _query_string(request: HttpRequest, **changes: str | None) -> str:
    """Return the current query string with ``changes``, reset to the first page."""
    query = request.GET.copy()
    query.pop("after", None)
    for name, value in changes.items():
        query.pop(name, None)
        if value is not None:
            query[name] = value
    return f"?{query.urlencode()}"


def _title(form: JobFilterForm, state: State | None, page: Page | None) -> str:
    typed = Truncator(str(form.data.get("q", "")).strip()).chars(80)
    if state is not None or not typed:
        return str(TITLES[state])
    if page is None or page.next is not None:
        return _("Jobs matching %(text)s") % {"text": typed}
    count = len(page.jobs)
    sentence = ngettext("%(count)d job matches %(text)s", "%(count)d jobs match %(text)s", count)
    return sentence % {"count": count, "text": typed}


def job_rows(
    request: HttpRequest, jobs: list[Any], columns: tuple[Column, ...], details: RowDetails | None
) -> list[tuple[Any, ...]]:
    """Return each job with its URL, its arguments and its cells.

    ``details`` is None if reading them timed out. The rows then have no cells.
    """
    shows_payloads = may_see_payloads(request)
    return [
        (
            job,
            admin_url(request, job._meta.model_name, "change", job.pk),
            preview_arguments(job) if shows_payloads else "",
            [(column.css, column.cell(job, details)) for column in columns] if details else [],
        )
        for job in jobs
    ]


def offers_retry(request: HttpRequest, jobs: list[Any]) -> bool:
    """Return whether a table of jobs gets a column with a retry button for each dead one."""
    dead = next((job for job in jobs if job.status == JobStatus.DEAD), None)
    if dead is None or not bulk.REDRIVE.is_allowed(request):
        return False
    return bool(optional_url(request, "completedjob", "act-redrive", dead.pk))


def _rows_context(
    request: HttpRequest, page: Page, state: State | None, row_details: RowDetails | None
) -> dict[str, Any]:
    """Return the template context for the rows and the pagination links."""
    names = tenant_labels_for_jobs(page.jobs, shows_payloads=may_see_payloads(request))
    row_details = row_details and replace(row_details, tenant_names=names)
    return {
        "columns": COLUMNS[state],
        "rows": job_rows(request, page.jobs, COLUMNS[state], row_details),
        "tenant_names": names,
        "offers_retry": offers_retry(request, page.jobs),
        "next": _query_string(request, after=page.next) if page.next else None,
        "is_cut": page.is_cut,
        "first": _query_string(request) if "after" in request.GET else None,
        "csv": _query_string(request, csv="1"),
    }


def _order_label(request: HttpRequest, state: State | None) -> str:
    if state == JobStatus.PENDING and not shows_tenants(request):
        return str(_("in claim order for each queue"))
    return str((LISTS_BY_STATE[state] if state else WHOLE_TABLE_LISTS[0]).order_label)


def _offer_bulk_buttons(
    request: HttpRequest,
    state: State,
    job_filter: JobListFilter,
    counts: dict[str, Count],
    all_matches: list[Any] | None,
    *,
    count: Count | None,
) -> list[BulkButtons]:
    """Return the bulk actions that the user may take on a tab's jobs, most likely first.

    Each covers exactly the jobs that the list has. ``all_matches`` are those jobs, or None if they
    don't fit on the page. ``count`` is their number, if they were counted.
    """
    model = "completedjob" if state in FINAL else "activejob"
    if all_matches is not None:
        count = Count(len(all_matches))
    can_match = job_filter.can_match_status(LISTS_BY_STATE[state].status)
    if count == Count(0) or not can_match or not is_on_site(request, model):
        return []
    by_status = _select_by_status(state, job_filter)
    selection = _select_all(state, by_status, counts, all_matches)
    way_back = {LIST_PARAMETER: request.GET.urlencode()}
    buttons = []
    for action in _actions_for(state):
        if action.is_allowed(request):
            # A replay skips the other jobs with this status, so it needs no exact selection.
            covered = selection or (by_status if action is bulk.REPLAY else None)
            query = covered and urlencode(covered | way_back, doseq=True)
            is_retry = action is bulk.RESCHEDULE and state in _RETRYING
            label, label_of_all = _BULK_BUTTON_LABELS["retry" if is_retry else action.name]
            url = admin_url(request, model, action.name)
            buttons.append(
                BulkButtons(
                    label=str(label),
                    address=url,
                    label_of_all=label_of_all % {"count": count or ""},
                    address_of_all=f"{url}?{query}" if query else None,
                    is_primary=is_retry or action is bulk.REDRIVE,
                )
            )
    return buttons


def _select_by_status(state: State, job_filter: JobListFilter) -> dict[str, Any] | None:
    """Return a tab's status and filter as parameters, if a bulk action has them all."""
    job_list = LISTS_BY_STATE[state]
    parameters = job_filter.as_bulk_parameters(job_list.model)
    return None if parameters is None else {"status": str(job_list.status)} | parameters


def _select_all(
    state: State,
    by_status: dict[str, Any] | None,
    counts: dict[str, Count],
    all_matches: list[Any] | None,
) -> dict[str, Any] | None:
    """Return the parameters that select a tab's jobs: its filter if possible, or else the ids."""
    if by_status and ("wait" in by_status or _is_alone_in_status(state, counts)):
        return by_status
    return {"id": [job.pk for job in all_matches]} if all_matches else None


def _is_alone_in_status(state: State, counts: dict[str, Count]) -> bool:
    """Return whether a filter by status stays within this tab.

    If other tabs share this one's status, they must be empty.
    """
    shares_its_status = bool(LISTS_BY_STATE[state].extra_filter)
    if not shares_its_status:
        return True
    others = {JobStatus.RETRYABLE, *WorkflowState} - {state}
    if all(counts.get(other) == Count(0) for other in others):
        return True
    # Without stored steps there are no workflows, so all jobs with this status are snoozed.
    return state == JobStatus.RETRYABLE and not JobStep.objects.exists()


def _actions_for(state: State) -> tuple[bulk.BulkConfirmation, ...]:
    if state == JobStatus.COMPLETED:
        return ()
    if state in FINAL:
        return bulk.REDRIVE, bulk.PURGE_FINISHED
    if state == JobStatus.RUNNING:
        return (bulk.CANCEL,)
    if state == WorkflowState.WAITING:
        return bulk.CANCEL, bulk.REPLAY, bulk.MOVE, bulk.PURGE_UNFINISHED
    if state in _RETRYING:
        return bulk.RESCHEDULE, bulk.CANCEL, bulk.MOVE, bulk.PURGE_UNFINISHED
    return bulk.CANCEL, bulk.RESCHEDULE, bulk.MOVE, bulk.PURGE_UNFINISHED
