"""The list of job names, and the page of one: its recent figures, and what can be done with it.

*Figures* are a job name's counts of completed, failed and dead jobs, with their run time. A
*change* compares the figures of its latest release with those of the previous one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from django.db.models import QuerySet
from django.http import Http404, HttpRequest, HttpResponse
from django.utils import timezone

from ...conf import get_connection, get_settings
from ...definitions.definition import MAX_NAME_BYTES, is_text
from ...definitions.registry import registry
from ...definitions.retries import retry_duration
from ...models import ActiveJob, CompletedJob
from ...monitoring.job_figures import (
    DAY,
    WEEK,
    Activity,
    Change,
    Figures,
    Span,
    read_activity,
    read_changes,
    read_deploys,
    read_percentiles,
    read_releases,
)
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from ...states import FINAL, SETTLE, JobStatus
from ...store.operations.pauses import JobPauseState, read_job_pauses
from ...utils.translation import gettext as _
from ..common.base import ExtraPagesAdmin
from ..common.charts import chart_of_counts, chart_of_times
from ..common.links import admin_url
from ..common.pagers import Pager, search_text
from ..common.timeouts import cached_with_timeout, with_timeout
from ..confirmations.bulk import MOVE
from ..jobs.lists import WorkflowState
from ..jobs.tables import hides_some_jobs, visible_jobs
from .actions import ENQUEUE, PAUSE_JOB, RESUME_JOB
from .unfinished import UnfinishedCounts, count_unfinished

_PAGE_SIZE: Final = 100
_RELEASES_AT_MOST: Final = 20

#: The values of ``?order=`` that sort by the change since the previous release.
_SLOWER: Final = "slower"
_FAILING: Final = "failing"


@dataclass(frozen=True, slots=True)
class Sources:
    """What both pages read. A part is None if its query timed out or isn't permitted.

    Attributes:
        activity: the figures of the finished jobs.
        pauses: the pauses, by each job name that they cover.
        history: the finished jobs that the user may see.
        sees_all: whether the user may see every job, and therefore what all tenants share.
    """

    activity: Activity | None
    unfinished: UnfinishedCounts | None
    pauses: dict[str, JobPauseState]
    history: QuerySet[Any] | None
    sees_all: bool

    @property
    def sees_releases(self) -> bool:
        """Whether the user may see the figures by release, which cover all tenants."""
        return self.sees_all and self.history is not None

    def context(self) -> dict[str, Any]:
        """Return the template context that both pages need."""
        return {
            "day": self.activity,
            "sees_history": self.history is not None,
            "sees_releases": self.sees_releases,
            "sees_all": self.sees_all,
            # Whether the unfinished jobs could be counted.
            "is_counted": self.unfinished is not None,
            "more": "+" if self.unfinished and self.unfinished.has_more else "",
        }

    def unfinished_counts(self, name: str) -> Counter[str]:
        """Return the number of unfinished jobs with a name, by status."""
        return self.unfinished.by_name.get(name, Counter()) if self.unfinished else Counter()


def show_names(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """List the names of registered, unfinished and recently finished jobs."""
    page.require_view(request)
    sources = _read_sources(page, request, name=None, span=DAY)
    text = search_text(request)
    order = request.GET.get("order", "")
    if order not in {_SLOWER, _FAILING} or not sources.sees_releases:
        order = ""
    # Sorting by change needs the changes of all names. Otherwise, only those of the names on the
    # page are read, further down.
    changes = _read_release_changes(request, sources, names=None) if order else {}
    totals = sources.activity.figures if sources.activity else {}
    names = {
        *(definition.name for definition in registry),
        *totals,
        *(changes or ()),
        *(sources.unfinished.by_name if sources.unfinished else ()),
        *(pause.job_name for pause in sources.pauses.values() if sources.sees_all),
    }
    rows: list[dict[str, Any]] = [
        {
            "name": name,
            "figures": totals.get(name, Figures()),
            "unfinished": sources.unfinished_counts(name).total(),
            "is_paused": name in sources.pauses,
        }
        for name in sorted(names)
        if text.casefold() in name.casefold()
    ]
    rows.sort(key=lambda row: row["figures"].attempts + row["unfinished"], reverse=True)
    if order:
        rows.sort(key=lambda row: _rank((changes or {}).get(row["name"]), order), reverse=True)
    page_rows = Pager(request, _PAGE_SIZE).read(rows)
    if not order:
        changes = _read_release_changes(request, sources, [row["name"] for row in page_rows])
    for row in page_rows:
        row["change"] = (changes or {}).get(row["name"])
        # Some jobs are loaded on demand. SETTLE, the internal job that tells Celery of a task's
        # end, is declared only in workers.
        row["is_registered"] = row["name"] == SETTLE or registry.load(row["name"]) is not None
    return page.render(
        request,
        "pgjobs/job_names.html",
        title=_("Job names"),
        parents=(),
        rows=page_rows,
        text=text,
        order=order,
        is_compared=changes is not None,
        has_changes=bool(changes),
        page_of_name=admin_url(request, "activejob", "name"),
        enqueue=ENQUEUE.is_allowed(request) and admin_url(request, "activejob", "enqueue"),
        **sources.context(),
    )


def show_name(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Show the job name in ``?job=``, whether or not it is registered."""
    name = request.GET.get("job", "")
    page.require_view(request)
    if not is_text(name, MAX_NAME_BYTES):
        raise Http404
    since, span = ("week", WEEK) if request.GET.get("span") == "week" else ("day", DAY)
    sources = _read_sources(page, request, name, span)
    pause = sources.pauses.get(name)
    now = timezone.now()
    return page.render(
        request,
        "pgjobs/job_name.html",
        title=name,
        parents=[(_("Job names"), admin_url(request, "activejob", "names"))],
        definition=registry.load(name),
        is_internal=name == SETTLE,
        default_queue=get_settings().default_queue,
        **_retry_context(name),
        pause=pause,
        paused_at=pause and now - pause.paused_for,
        paused_until=pause and pause.resumes_in is not None and now + pause.resumes_in,
        resume=RESUME_JOB.is_allowed(request) and _url(request, "resume-job", name),
        buttons=list(_buttons(request, name, is_paused=pause is not None)),
        states=_links_to_states(request, name, sources),
        completed=_url(request, "changelist", name, status="completed", since=since),
        dead=_url(request, "changelist", name, status="dead", since=since),
        errors=has_permission(request.user, "django_pgjobs.view_jobattempt")
        and admin_url(request, "jobattempt", "errors", job=name),
        **sources.context(),
        is_week=span is WEEK,
        **_trend_context(name, sources, span),
    )


def _links_to_states(
    request: HttpRequest, name: str, sources: Sources
) -> list[tuple[Any, int, str]]:
    """Return the label, the count and the URL of each unfinished state that may have jobs.

    Running and pending are always included.
    """
    counts = sources.unfinished_counts(name)
    has_uncounted_jobs = sources.unfinished is not None and sources.unfinished.has_more
    links = []
    for state in (*JobStatus, *WorkflowState):
        may_have_jobs = counts[state] > 0 or has_uncounted_jobs
        if state not in FINAL and (may_have_jobs or state in {"running", "pending"}):
            url = _url(request, "changelist", name, status=state.value)
            links.append((state.label, counts[state], url))
    return links


def _read_release_changes(
    request: HttpRequest, sources: Sources, names: list[str] | None
) -> dict[str, Change] | None:
    """Return the change of each of ``names``, or of all names for None. None after a timeout."""
    if not sources.sees_releases:
        return {}
    return cached_with_timeout(request, lambda: read_changes(names), "job name changes", names)


def _rank(change: Change | None, order: str) -> tuple[bool, bool, float]:
    """Return the sort key: whether there is a change, whether it has enough samples, its size."""
    if change is None:
        return False, False, 0
    if order == _SLOWER:
        return True, not change.has_few_runs, change.slowdown
    return True, not change.has_few_attempts, change.failure_rise


def _read_sources(
    page: ExtraPagesAdmin, request: HttpRequest, name: str | None, span: Span
) -> Sources:
    """Read what the user may see about one job name, or about all if ``name`` is None."""
    tables = visible_jobs(page.admin_site, request)
    active = tables[ActiveJob]
    history = tables.get(CompletedJob)
    sees_all = tenant_scope(request.user) is None and not any(
        hides_some_jobs(jobs, request) for jobs in tables.values()
    )
    key = ("job names", name, None if sees_all else request.user.pk)
    pauses = read_job_pauses(get_connection())
    return Sources(
        activity=None
        if history is None
        else cached_with_timeout(
            request, lambda: read_activity(name, None if sees_all else history, span), span, key
        ),
        unfinished=cached_with_timeout(
            request, lambda: count_unfinished(name, active), "unfinished", key
        ),
        pauses={job_name: pause for pause in pauses for job_name in pause.job_names},
        history=history,
        sees_all=sees_all,
    )


def _retry_context(name: str) -> dict[str, Any]:
    definition = registry.find(name)
    # A Celery task (``is_foreign``) has its own retry options.
    if definition is None or definition.is_foreign:
        return {}
    attempts = definition.max_attempts or get_settings().default_max_attempts
    return {"attempts": attempts, "retry_duration": retry_duration(definition.backoff, attempts)}


def _buttons(request: HttpRequest, name: str, *, is_paused: bool) -> Iterator[tuple[str, str]]:
    definition = registry.find(name)
    if definition and not definition.is_foreign and ENQUEUE.is_allowed(request):
        yield _("Enqueue…"), _url(request, "enqueue", name)
    if not is_paused and PAUSE_JOB.is_allowed(request):
        yield _("Pause…"), _url(request, "pause-job", name)
    if MOVE.is_allowed(request):
        yield _("Move waiting jobs…"), _url(request, MOVE.name, name)


def _url(request: HttpRequest, page: str, name: str, **query: str) -> str:
    return admin_url(request, "activejob", page, job=name, **query)


def _trend_context(name: str, sources: Sources, span: Span) -> dict[str, Any]:
    """Return the context for a job name's charts, percentiles and releases."""
    activity = sources.activity
    history = sources.history
    if activity is None or history is None:
        return {}
    releases = (
        with_timeout(lambda: _releases(name, activity, span)) if sources.sees_releases else None
    )
    return {
        "percentiles": with_timeout(lambda: read_percentiles(name, history, span)),
        **_charts(activity, span),
        **(releases or {"releases": [], "marks": ""}),
    }


def _releases(name: str, activity: Activity, span: Span) -> dict[str, Any]:
    """Return a job name's releases, and an SVG path that marks each deploy in its charts."""
    deploys = {span.index_of(time, activity.since) for time in read_deploys(name)}
    return {
        "releases": read_releases([name]).get(name, [])[:_RELEASES_AT_MOST],
        "marks": "".join(f"M{index} 0V100" for index in sorted(deploys) if index >= 0),
    }


def _charts(activity: Activity, span: Span) -> dict[str, Any]:
    periods = [activity.figures.get(index, Figures()) for index in range(span.periods)]
    completed = [figures.completed for figures in periods]
    failed = [figures.failed for figures in periods]
    times = [figures.run_time for figures in periods]
    return {
        "total": sum(periods, Figures()),
        "counts_chart": chart_of_counts(activity.since, span.period, completed, failed),
        "times_chart": chart_of_times(activity.since, span.period, times),
    }
