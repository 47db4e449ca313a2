"""The list of jobs over both tables: tabs with counts, filters, search, pages by key, CSV."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from django.core.exceptions import PermissionDenied
from django.db import models
from django.db.models import Case, F, Func, IntegerField, Q, When
from django.http import HttpRequest, HttpResponse, StreamingHttpResponse
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from ...administration.tenants import tenants_of
from ...states import FINAL, JobStatus
from ..common.base import may_see_payloads
from ..common.csv_export import export_jobs
from ..common.keysets import Scan, Stretch, read_position, read_stretches, write_position
from ..common.links import address_of
from ..common.tenant_names import names_of
from ..common.timeouts import in_time, shared
from .bulk_buttons import bulk_of
from .columns import COLUMNS, preview
from .counts import Count, Counted, count_all, in_history
from .facts import Facts, read_facts
from .filters import JobFilter, JobFilterForm
from .lists import ALL, BY_STATUS, JobList
from .tables import visible_jobs

#: Jobs on a page.
PAGE: Final = 100

#: Payloads that are larger, in bytes, are not read for a list.
_LARGE: Final = 8_000

TITLES: Final = {
    None: gettext_lazy("All jobs"),
    JobStatus.RUNNING: gettext_lazy("Running jobs"),
    JobStatus.PENDING: gettext_lazy("Pending jobs"),
    JobStatus.SCHEDULED: gettext_lazy("Scheduled jobs"),
    JobStatus.FAILED: gettext_lazy("Failed jobs"),
    JobStatus.RETRYABLE: gettext_lazy("Retryable jobs"),
    JobStatus.BLOCKED: gettext_lazy("Blocked jobs"),
    JobStatus.COMPLETED: gettext_lazy("Completed jobs"),
    JobStatus.DEAD: gettext_lazy("Dead jobs"),
    JobStatus.CANCELLED: gettext_lazy("Cancelled jobs"),
}


@dataclass(frozen=True, slots=True)
class Tab:
    """The tab of a state; ``count`` is None where it was not counted."""

    label: Any
    address: str
    count: str | None
    is_current: bool
    is_final: bool


@dataclass(frozen=True, slots=True)
class Page:
    """A page of the list.

    Attributes:
        jobs: of it.
        next: position of the next one; None after the last.
        is_cut: there may be more, but a look at all rows would cost too much.
    """

    jobs: list[Any]
    next: str | None
    is_cut: bool


def show_jobs(page: Any, request: HttpRequest) -> HttpResponse | StreamingHttpResponse:
    """Return the list of jobs, or a CSV file of it.

    Args:
        page: the admin of one of the tables.
        request: with the fields of the filter.

    Raises:
        PermissionDenied: the user may see neither table.
    """
    jobs = visible_jobs(page.admin_site, request)
    if not jobs:
        raise PermissionDenied
    shows, is_limited = may_see_payloads(request), tenants_of(request.user) is not None
    form = JobFilterForm(request.GET, shows_payloads=shows)
    problem = _problem_of(form)
    status = (
        None if problem else JobStatus(given) if (given := form.cleaned_data["status"]) else None
    )
    wanted = None if problem else form.wanted
    if wanted and "csv" in request.GET:
        pages = partial(_pages, jobs, status, wanted)
        return export_jobs(pages, shows_payloads=shows, shows_workers=not is_limited)
    found, position = None, request.GET.get("after")
    if wanted:
        found = in_time(lambda: read_page(jobs, status, wanted, position=position, size=PAGE))
        if found is None:
            problem = _("That took longer than a second. Narrow it down by queue, job or time.")
    is_all = status is None and found is not None and found.next is None and not position
    counts = _count(request, jobs, wanted, found, is_all=is_all) if wanted else {}
    tabs = list(_tabs(request, jobs, counts, status))
    count = next((tab.count for tab in tabs if tab.is_current), None)
    shown = found or Page([], None, is_cut=False)
    facts = in_time(lambda: read_facts(shown.jobs, shows_payloads=shows, is_limited=is_limited))
    form.offer_queues(facts.queues if facts else ())
    response: HttpResponse = page.render(
        request,
        "pgjobs/jobs.html",
        title=_title(form, status, found),
        parents=(),
        form=form,
        problem=problem,
        tabs=tabs,
        state=status and status.label,
        said=(BY_STATUS[status] if status else ALL[0]).said,
        acts=list(bulk_of(request, status, wanted, count))
        if status and wanted and count != "0"
        else [],
        **_context_of(request, shown, status, facts),
    )
    return response


def read_page(
    jobs: dict[Any, models.QuerySet[Any]],
    status: JobStatus | None,
    wanted: JobFilter,
    *,
    position: str | None,
    size: int,
) -> Page:
    """Read a page of the list.

    Args:
        jobs: that the user may see, by the model of their table.
        status: None for all jobs, of both tables.
        wanted: the filter.
        position: where the page begins, as the one before says it; None for the first.
        size: jobs on it.
    """
    lists = [one for one in ([BY_STATUS[status]] if status else ALL) if one.model in jobs]
    tables = [(_name(one), one.model, one.keyset) for one in lists]
    begins = read_position(position, tables) if position else None
    scans = {
        _name(one): _scan_of(one, jobs[one.model], wanted, (begins or {}).get(_name(one)))
        for one in lists
        # A table that the position does not name was read to its end.
        if begins is None or _name(one) in begins
    }
    stretches = read_stretches(scans, limit=size)
    found = [job for stretch in stretches.values() for job in stretch.rows]
    if len(lists) > 1:
        found.sort(key=lambda job: -job.pk)
    shown = found[:size]
    ends = {
        _name(one): _end(one, stretches[_name(one)], shown, (begins or {}).get(_name(one)))
        for one in lists
        if _name(one) in stretches
    }
    return Page(shown, write_position(ends), any(one.is_cut for one in stretches.values()))


def _scan_of(one: JobList, jobs: models.QuerySet[Any], wanted: JobFilter, after: Any) -> Scan:
    exact = wanted.exact(one.model)
    return Scan(
        wanted.narrow(one.of(jobs)),
        one.keyset,
        after,
        examined=one.examined(jobs, exact, is_all=wanted.search.is_exact),
        is_common=wanted.search.is_exact and not exact,
        shown=partial(_light, shows_payloads=wanted.shows_payloads),
    )


def _end(one: JobList, stretch: Stretch, shown: list[Any], begin: Any) -> Any:
    """Return where a table goes on, of which not all rows that were read are shown."""
    mine = [job for job in shown if isinstance(job, one.model)]
    if len(mine) == len(stretch.rows):
        return stretch.end
    if mine:
        return one.keyset.key_of(mine[-1])
    # None of it is shown yet. A key that is before its first row, for there is no row like it.
    return begin if begin is not None else [stretch.rows[0].pk + 1]


def _light(jobs: models.QuerySet[Any], *, shows_payloads: bool) -> models.QuerySet[Any]:
    """Return jobs without their large columns, with a small payload as ``small_payload``."""
    fields = {field.name for field in jobs.model._meta.fields}
    jobs = jobs.defer(*fields & {"payload", "meta", "result", "log"})
    if not shows_payloads:
        return jobs
    size = Func(F("payload"), function="pg_column_size", output_field=IntegerField())
    small = Case(When(payload_size__lt=_LARGE, then=F("payload")))
    light: models.QuerySet[Any] = jobs.alias(payload_size=size).annotate(small_payload=small)
    return light


def _name(one: JobList) -> str:
    return str(one.model._meta.model_name)


def _pages(
    jobs: dict[Any, models.QuerySet[Any]], status: JobStatus | None, wanted: JobFilter
) -> Iterator[list[Any]]:
    """Yield the jobs of each page."""
    position: str | None = None
    while True:
        page = read_page(jobs, status, wanted, position=position, size=1_000)
        yield page.jobs
        position = page.next
        if position is None:
            return


def _problem_of(form: JobFilterForm) -> str:
    return " ".join(str(text) for errors in form.errors.values() for text in errors)


def _count(
    request: HttpRequest,
    jobs: dict[Any, models.QuerySet[Any]],
    wanted: JobFilter,
    found: Page | None,
    *,
    is_all: bool,
) -> dict[str, Count]:
    """Return the number of jobs of each state; {} where that would cost too much."""
    lists = [one for one in BY_STATUS.values() if one.model in jobs]
    if wanted.search.is_exact:
        counted = {str(one.status): _to_count(one, jobs[one.model], wanted) for one in lists}
        # By user: a project may limit the rows of each in any way.
        key = (request.user.pk, request.build_absolute_uri())
        return shared(request, lambda: count_all(counted), "counts", key) or {}
    if not (is_all and found):
        return {}
    # A search has read every job that matches.
    states = Counter(str(job.status) for job in found.jobs)
    return {str(one.status): Count(states[str(one.status)]) for one in lists}


def _to_count(one: JobList, jobs: models.QuerySet[Any], wanted: JobFilter) -> Counted:
    """Return the rows that an index finds for a tab, and the condition that is left to check."""
    exact = wanted.exact(one.model)
    matching = wanted.narrow(one.of(jobs))
    if matching.query.is_empty():
        return Counted(matching)
    if one.status in FINAL and not exact:
        return in_history(jobs, one.status)
    examined = one.examined(jobs, exact, is_all=True)
    if examined is None:
        return Counted(matching.order_by())
    # Not by the whole key: to break ties, all jobs that are due at one time would be sorted.
    first = replace(one.keyset, columns=one.keyset.columns[:1])
    return Counted(first.order(examined), Q(**exact, status=one.status))


def _tabs(
    request: HttpRequest,
    jobs: dict[Any, models.QuerySet[Any]],
    counts: dict[str, Count],
    current: JobStatus | None,
) -> Iterator[Tab]:
    yield Tab(_("All"), _query(request, status=None), None, current is None, is_final=False)
    for status, one in BY_STATUS.items():
        if one.model in jobs and status is not None:
            yield Tab(
                status.label.capitalize(),
                _query(request, status=status.value),
                str(counts[str(status)]) if counts else None,
                status == current,
                status in FINAL,
            )


def _query(request: HttpRequest, **changes: str | None) -> str:
    """Return the query of the page with changes, from its first page on."""
    query = request.GET.copy()
    query.pop("after", None)
    for name, value in changes.items():
        query.pop(name, None)
        if value is not None:
            query[name] = value
    return f"?{query.urlencode()}"


def _title(form: JobFilterForm, status: JobStatus | None, found: Page | None) -> str:
    typed = str(form.data.get("q", "")).strip()
    if status is not None or not typed:
        return str(TITLES[status])
    if found is None or found.next is not None:
        return _("Jobs with %(text)s") % {"text": typed}
    count = len(found.jobs)
    sentence = ngettext("%(count)d job with %(text)s", "%(count)d jobs with %(text)s", count)
    return sentence % {"count": count, "text": typed}


def _context_of(
    request: HttpRequest, found: Page, status: JobStatus | None, facts: Facts | None
) -> dict[str, Any]:
    """Return what the template shows of the jobs that were found."""
    shows = may_see_payloads(request)
    columns = COLUMNS[status]
    names = names_of(job.tenant_id for job in found.jobs)
    return {
        "columns": columns,
        "rows": [
            (
                job,
                names.get(job.tenant_id, ""),
                address_of(request, job._meta.model_name, "change", job.pk),
                preview(job.small_payload) if shows else "",
                [(column.css, column.cell(job, facts)) for column in columns] if facts else [],
            )
            for job in found.jobs
        ],
        "next": _query(request, after=found.next) if found.next else None,
        "is_cut": found.is_cut,
        "first": _query(request) if "after" in request.GET else None,
        "csv": _query(request, csv="1"),
    }
