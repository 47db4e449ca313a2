"""The overview: problems and their fixes, queues, errors, workers and schedules.

A problem's *fix* is its buttons. A *hold* is a pause or a cap that an operator has set.

``overview`` builds the template context, in two parts. The problems and notices come from every
shard. The other sections, such as the queues and the charts, are those of the page's own shard.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Final

from django.http import HttpRequest
from django.utils.translation import get_language

from ...administration.access.actors import has_permission
from ...administration.access.tenants import tenant_scope
from ...administration.operations import PAUSE_QUEUE
from ...conf import get_connection, get_settings
from ...observability.database.findings import format_number
from ...observability.status.causes import rank
from ...observability.status.disruptions import find_write_problem
from ...observability.status.health import (
    HealthData,
    read_problems_of_tenants,
)
from ...observability.status.named_tenants import find_hashed_tenants
from ...observability.status.problems import Kind, Problem, format_job_count
from ...observability.status.remedies import remedy
from ...observability.status.site_problems import problems_of_locks
from ...states import JobStatus
from ...store.maintenance.database_state import ServerState, inspect_server
from ...store.monitoring.server import ServerMode
from ...store.monitoring.statistics import read_periods
from ...store.pauses import read_job_pauses
from ...translation import gettext as _
from ...translation import ngettext
from ..common.base import may_see_payloads
from ..common.charts import Chart, chart_of_counts, chart_of_times
from ..common.links import admin_url
from ..common.shards import ask_available_shards, shard_down_message, shard_of_page
from ..common.tenant_labels import visible_tenant_labels
from ..common.timeouts import cached_with_timeout, with_timeout
from ..errors import read_recent_errors
from ..job_names.figures import DAY, HOUR, WEEK, Span, read_week
from ..jobs.lists import WorkflowState
from ..queues.rows import QueueFigures, queue_rows, read_figures
from .fixes import Fix, fix_for, is_visible, job_name_to_pause
from .heartbeat import is_heartbeat_withheld
from .holds import (
    HealthDataWithHolds,
    describe_holds,
    read_with_holds,
    tenant_of_hold,
    visible_holds,
)
from .hosts import read_hosts
from .next_schedules import name_tenants, read_next_schedules
from .redrives import Redrive, read_redrives
from .totals import read_totals
from .unreached import read_unreached_steps
from .webhooks import read_dead_webhooks

ProblemWithFix = tuple[Problem, Fix | None]


_SPANS: Final = {"day": DAY, "week": WEEK}

#: A chart with fewer bars is mostly empty.
_BARS_AT_LEAST: Final = 5


def overview(request: HttpRequest) -> dict[str, Any]:
    """Return the page's context, limited to what the user may see.

    A section is None if its queries timed out. Users who are limited to some tenants see no
    statistics that all tenants share.
    """
    if get_settings().shards:
        page = _overview_of_shards(request, shard_of_page(request))
    else:
        page = _full_context(request)
    if "health" not in page:
        # The page's shard is down.
        return page
    problems = [problem for problem, _fix in page["problems"]]
    names = _read_tenant_labels(request, problems, page["health"])
    return page | {
        "problems": [(problem.labeled(names), fix) for problem, fix in page["problems"]],
        "holds": describe_holds(request, page["health"], problems, names),
    }


def _read_tenant_labels(
    request: HttpRequest, problems: list[Problem], health: HealthDataWithHolds | None
) -> dict[int, str]:
    """Return the names or keys of the tenants of problems and holds, with one query for keys."""
    tenants = find_hashed_tenants(problems, health)
    tenants.update(filter(None, map(tenant_of_hold, visible_holds(request, health))))
    if not tenants:
        return {}
    return with_timeout(lambda: visible_tenant_labels(request, (), tenants)) or {}


def overview_title(request: HttpRequest) -> str:
    """Return the page's title, which counts the problems, without reading its other sections."""
    page = (
        _overview_of_shards(request, None) if get_settings().shards else _problem_context(request)
    )
    return str(page["title"])


def _overview_of_shards(request: HttpRequest, page_shard: str | None) -> dict[str, Any]:
    """Return the sections of one shard, if any, with the problems of all of them."""

    def read_shard() -> dict[str, Any]:
        is_page_shard = get_settings().database == page_shard
        return _full_context(request) if is_page_shard else _problem_context(request)

    pages, down = ask_available_shards(read_shard)
    detail = _("Its jobs are not running, and no new jobs can be enqueued on it.")
    problems: list[ProblemWithFix] = [
        (Problem(shard_down_message(alias), detail, is_error=True), None) for alias in down
    ]
    problems += [
        _label_with_shard(alias, problem, fix)
        for alias in pages
        for problem, fix in pages[alias]["problems"]
    ]
    problems.sort(key=lambda problem_with_fix: rank(problem_with_fix[0]))
    title = _title(
        len(problems),
        timed_out=any(page["timed_out"] for page in pages.values()),
        is_healthy=all(page["is_healthy"] for page in pages.values()),
    )
    redrives = [redrive for page in pages.values() for redrive in page["redrives"]]
    webhooks = [notice for page in pages.values() for notice in page["webhooks"]]
    # Notices of workflows that completed without reaching an unfinished step.
    unreached = [notice for page in pages.values() for notice in page["unreached"]]
    notices = {"redrives": redrives, "webhooks": webhooks, "unreached": unreached}
    from_all_shards = {"problems": problems, "title": title, **notices}
    return pages.get(page_shard or "", {"request": request}) | from_all_shards


def _label_with_shard(alias: str, problem: Problem, fix: Fix | None) -> ProblemWithFix:
    return replace(problem, text=f"{alias}: {problem.text}"), fix and fix.on_shard(alias)


def _problem_context(request: HttpRequest) -> dict[str, Any]:
    """Return the part of the context that has the current shard's problems, notices and title."""
    tenants = tenant_scope(request.user)
    # None if the database accepts writes.
    write_problem = find_write_problem(get_connection())
    is_standby = write_problem is not None and write_problem.kind is Kind.STANDBY
    health = None
    # None after a timeout.
    problems: list[Problem] | None
    if write_problem and (is_standby or tenants is not None):
        problems = [write_problem]
    elif tenants is None:
        health = cached_with_timeout(request, lambda: _read_health(write_problem), "health")
        problems = health.problems if health else None
    else:
        # A user who is limited to some tenants gets only those tenants' problems.
        key = (sorted(tenants), get_language())
        problems = cached_with_timeout(request, lambda: _read_own_problems(tenants), "own", key)
    may_query_more = write_problem is None and problems is not None
    redrives: list[Redrive] = []
    if may_query_more:
        redrives = with_timeout(lambda: read_redrives(request)) or []
    with_fixes = list(_with_fixes(list(_visible(problems or (), request)), redrives, request))
    if problems is None and tenants is None:
        # The health check timed out, perhaps because of a lock, so report locks. They get no
        # button: the health page shows a lock only after the maintenance process has seen it.
        with_fixes = [
            (problem, None) for problem in _visible(with_timeout(_read_locks) or (), request)
        ]
    # An empty list of problems isn't enough, because some may be hidden from this user.
    is_healthy = health is not None and not health.problems
    return {
        "health": health,
        "is_standby": is_standby,
        "problems": with_fixes,
        "redrives": redrives,
        "webhooks": read_dead_webhooks(request) if health else [],
        "unreached": read_unreached_steps(request) if may_query_more else [],
        "timed_out": problems is None,
        "is_healthy": is_healthy,
        "title": _title(len(with_fixes), timed_out=problems is None, is_healthy=is_healthy),
    }


def _with_fixes(
    problems: list[Problem], redrives: list[Redrive], request: HttpRequest
) -> Iterator[ProblemWithFix]:
    """Yield each problem with its buttons, leaving out what has already been done."""
    names_to_pause = [job_name_to_pause(problem, request) for problem in problems]
    pauses = None
    if any(names_to_pause):
        pauses = with_timeout(lambda: read_job_pauses(get_connection()))
    paused = {name for pause in pauses or () for name in pause.job_names}
    for problem, name in zip(problems, names_to_pause, strict=True):
        fix = fix_for(problem, request)
        if fix and name and name not in paused:
            fix = replace(fix, pause=admin_url(request, "activejob", "pause-job", job=name))
        if fix and any(redrive.covers(problem) for redrive in redrives):
            # These jobs are already being redriven. Say so, and link to them instead of to a
            # retry.
            remedies = (remedy(_("A retry is under way.")), *problem.remedies[1:])
            if not fix.is_alternative:
                fix = replace(fix, label=fix.about_label, url=fix.about)
            yield problem.with_detail(problem.facts, *remedies), fix
        else:
            yield problem, fix


def _visible(problems: Iterable[Problem], request: HttpRequest) -> Iterator[Problem]:
    """Yield the problems that the user may see. Replace a hidden one by those that it causes."""
    for problem in problems:
        consequences = list(_visible(problem.consequences, request))
        if not is_visible(problem, request):
            yield from consequences
            continue
        message = problem.message.partition("\n")[0] if may_see_payloads(request) else ""
        yield replace(problem, consequences=tuple(consequences), message=message)


def _full_context(request: HttpRequest) -> dict[str, Any]:
    """Return the context of the current shard: its problems, and each permitted section."""
    user = request.user
    sees_all = tenant_scope(request.user) is None
    sees = {
        "queues": sees_all and has_permission(user, "django_pgjobs.view_activejob"),
        "errors": has_permission(user, "django_pgjobs.view_jobattempt"),
        "workers": has_permission(user, "django_pgjobs.view_jobworker"),
        "schedules": has_permission(user, "django_pgjobs.view_cronschedule"),
    }
    page = _problem_context(request)
    if page["is_standby"]:
        return page | {"request": request}
    health = page["health"]
    if health and health.mode != "writable":
        # Workers can't record their heartbeats, so they would seem to be missing.
        sees["workers"] = False
    figures = (with_timeout(read_figures) if sees["queues"] else None) or QueueFigures()
    span = _SPANS.get(request.GET.get("span", ""), HOUR)
    schedules = with_timeout(lambda: read_next_schedules(user)) if sees["schedules"] else []
    activity = _read_activity(request, span, health) if sees["queues"] else {}
    return page | {
        **activity,
        "is_day": span is DAY,
        "is_week": span is WEEK,
        "request": request,
        "summary": _summary(figures) if page["is_healthy"] and sees["queues"] else "",
        "retrying": _describe_retries(health) if health else "",
        "retrying_state": _retrying_state(health) if health else "",
        "is_heartbeat_withheld": health is not None and is_heartbeat_withheld(),
        "sees": sees,
        "queues": queue_rows(health.queues, figures, request) if health else None,
        "may_pause": has_permission(user, PAUSE_QUEUE),
        "errors": read_recent_errors(request) if sees["errors"] else None,
        "hosts": with_timeout(read_hosts) if sees["workers"] else None,
        "schedules": schedules,
        "tenant_names": name_tenants(request, schedules or []),
    }


def _read_activity(request: HttpRequest, span: Span, health: HealthData | None) -> dict[str, Any]:
    """Return the totals and the charts. Charts with few bars stay folded until the user asks."""
    since = span.read_start()
    charts = _chart_week(request, since) if span is WEEK else _read_charts(request, span, since)
    is_busy = any(chart.filled >= _BARS_AT_LEAST for chart in charts or ())
    # A longer span's last period can end hours from now, which would shorten the totals' day.
    hour_ago = since if span is HOUR else HOUR.read_start()
    day_ago = HOUR.end_of(hour_ago) - timedelta(days=1)
    return {
        "totals": read_totals(request, health.queues, day_ago) if health else [],
        "charts": charts,
        "shows_charts": is_busy or "span" in request.GET,
    }


def _read_charts(request: HttpRequest, span: Span, since: datetime) -> list[Chart] | None:
    axis = since, span.period
    rows = cached_with_timeout(
        request, lambda: read_periods(get_connection(), *axis, span.periods), axis
    )
    if rows is None:
        return None
    has_activity = any(any(row) for row in rows)
    if not has_activity:
        return []
    completed, failed, waits = zip(*rows, strict=True)
    return [chart_of_counts(*axis, completed, failed), chart_of_times(*axis, waits)]


def _chart_week(request: HttpRequest, since: datetime) -> list[Chart] | None:
    """Chart the statistics of job names, because those of queues are kept for only a day."""
    periods = cached_with_timeout(request, lambda: read_week(since), "week", since)
    if periods is None:
        return None
    if not any(period.attempts for period in periods):
        return []
    completed = [period.completed for period in periods]
    failed = [period.failed for period in periods]
    return [chart_of_counts(since, WEEK.period, completed, failed)]


def _read_health(write_problem: Problem | None) -> HealthDataWithHolds:
    mode: ServerMode = "writable" if write_problem is None else "read_only"
    wrapper = get_connection()
    with wrapper.wrap_database_errors:
        return read_with_holds(wrapper.connection, get_settings(), mode)


def _read_own_problems(tenants: frozenset[int]) -> list[Problem]:
    return read_problems_of_tenants(get_connection(), get_settings(), tenants)


def _read_locks() -> list[Problem]:
    facts = inspect_server(get_connection())
    return list(problems_of_locks(ServerState.from_facts(facts)))


def _title(problems: int, *, timed_out: bool, is_healthy: bool) -> str:
    if timed_out:
        return _("The database is responding slowly")
    if not problems:
        return _("No problems") if is_healthy else _("Overview")
    return ngettext("%(count)d problem", "%(count)d problems", problems) % {"count": problems}


def _summary(figures: QueueFigures) -> str:
    completed = sum(sum(hour.completed) for hour in figures.hours.values())
    text = ngettext(
        "%(count)s job completed in the last hour.",
        "%(count)s jobs completed in the last hour.",
        completed,
    )
    return text % {"count": format_number(completed)}


def _describe_retries(health: HealthData) -> str:
    retrying = [failures for failures in health.backlog.failures if failures.jobs]
    if not retrying:
        return ""
    jobs = sum(failures.jobs for failures in retrying)
    has_more = any(failures.has_more for failures in retrying)
    text = ngettext(
        "%(count)s job has failed and is being retried.",
        "%(count)s jobs have failed and are being retried.",
        jobs,
    )
    return text % {"count": format_job_count(jobs, has_more=has_more)}


def _retrying_state(health: HealthData) -> str:
    """Return the state whose list has most of the jobs that are being retried."""
    jobs = sum(failures.jobs for failures in health.backlog.failures)
    in_steps = sum(failures.in_steps for failures in health.backlog.failures)
    return (WorkflowState.STEP_RETRY if 2 * in_steps > jobs else JobStatus.FAILED).value
