"""The overview: problems and their fixes, queues, errors, workers and schedules.

A problem's *fix* is its buttons. A *hold* is a pause or a cap that an operator has set.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final

from django.db.models.expressions import RawSQL
from django.http import HttpRequest
from django.utils.translation import get_language

from ...administration.access.actors import Actor, may
from ...administration.access.tenants import tenant_scope, within
from ...administration.bulk.requests import requested_filter
from ...administration.filters import UnsuccessfulFilter
from ...administration.operations import PAUSE_QUEUE
from ...conf import get_connection, get_settings
from ...models import ActiveJob, BulkAct, CompletedJob, CronSchedule
from ...observability.database.findings import format_number
from ...observability.status.causes import rank
from ...observability.status.disruptions import find_write_problem
from ...observability.status.health import (
    HealthData,
    read_problems_of_tenants,
)
from ...observability.status.named_tenants import find_hashed_tenants
from ...observability.status.problems import Kind, Problem, counted
from ...observability.status.remedies import remedy
from ...observability.status.site_problems import problems_of_locks
from ...observability.tenant_keys import shown_keys
from ...observability.tenant_names import read_tenant_names
from ...producer.options import aware
from ...states import JobStatus
from ...store.history import CLOCK_SKEW
from ...store.maintenance.database_state import ServerState, inspect_server
from ...store.monitoring.lists import list_runs
from ...store.monitoring.server import ServerMode, read_now
from ...store.monitoring.statistics import read_periods
from ...store.monitoring.tenant_keys import StoredKey
from ...store.pauses import read_job_pauses
from ...translation import gettext as _
from ...translation import ngettext
from ..common.base import may_see_payloads
from ..common.charts import Chart, chart_of_counts, chart_of_times
from ..common.links import admin_url
from ..common.markup import short_class
from ..common.shards import ask_available_shards, shard_down_message, shard_of_page, with_shard
from ..common.tenant_labels import read_labels
from ..common.timeouts import cached, with_timeout
from ..errors import read_recent_errors
from ..job_names.figures import DAY, HOUR, WEEK, Span, read_week
from ..jobs.lists import Suspension
from ..queues.rows import QueueFigures, queue_rows, read_figures
from ..schedules.states import in_state
from .fixes import Fix, fix_for, is_visible, name_to_pause
from .heartbeat import is_heartbeat_withheld
from .holds import HealthDataWithHolds, describe_holds, hold_tenant, read_with_holds, visible_holds
from .hosts import read_hosts
from .totals import read_totals
from .unreached import read_unreached_steps
from .webhooks import read_dead_webhooks

ProblemWithFix = tuple[Problem, Fix | None]

_SCHEDULES_AT_MOST: Final = 5

_SPANS: Final = {"day": DAY, "week": WEEK}

#: A chart with fewer bars is mostly empty.
_BARS_AT_LEAST: Final = 5

#: The model has no such field, because the column is missing until its migration has run.
_TENANT_KEY: Final = RawSQL("to_jsonb(cron_schedules) ->> 'tenant_key'", ())

_REDRIVES_AT_MOST: Final = 10

#: A schedule's latest job is among this many runs, of which the later ones were skipped.
_RUNS_READ: Final = 10


@dataclass(frozen=True, slots=True)
class NextSchedule:
    """A schedule and the state of its latest job.

    Attributes:
        schedule: The schedule.
        status: That of its latest job, or None if there is none or it was purged.
        took: The duration of that job's last attempt, or None if the job is unfinished.
        error: The job's error class, or empty.
    """

    schedule: CronSchedule
    status: JobStatus | None = None
    took: timedelta | None = None
    error: str = ""


def overview(request: HttpRequest) -> dict[str, Any]:
    """Return the page's context, limited to what the user may see.

    A section is None if its queries timed out. Users who are limited to some tenants see no
    statistics that all tenants share.
    """
    if get_settings().shards:
        page = _overview_of_shards(request, shard_of_page(request))
    else:
        page = _overview(request)
    if "health" not in page:
        # The page's shard is down.
        return page
    problems = [problem for problem, _fix in page["problems"]]
    names = _read_names(request, problems, page["health"])
    return page | {
        "problems": [(problem.labeled(names), fix) for problem, fix in page["problems"]],
        "holds": describe_holds(request, page["health"], problems, names),
    }


def _read_names(
    request: HttpRequest, problems: list[Problem], health: HealthDataWithHolds | None
) -> dict[int, str]:
    """Return the names or keys of the tenants of problems and holds, with one query for keys."""
    tenants = find_hashed_tenants(problems, health)
    tenants.update(filter(None, map(hold_tenant, visible_holds(request, health))))
    if not tenants:
        return {}
    return with_timeout(lambda: read_labels(request, (), tenants)) or {}


def overview_title(request: HttpRequest) -> str:
    """Return the page's title, which counts the problems, without reading its other sections."""
    page = _overview_of_shards(request, None) if get_settings().shards else _only_problems(request)
    return str(page["title"])


def _overview_of_shards(request: HttpRequest, page_shard: str | None) -> dict[str, Any]:
    """Return the sections of one shard, if any, with the problems of all of them."""
    pages, down = ask_available_shards(
        lambda: (
            _overview(request)
            if get_settings().database == page_shard
            else _only_problems(request)
        )
    )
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


def _only_problems(request: HttpRequest) -> dict[str, Any]:
    """Return the part of the context that has the current shard's problems, notices and title."""
    tenants = tenant_scope(request.user)
    # ``write_problem`` is set if the database accepts no writes. A user who is limited to some
    # tenants gets only those tenants' problems. ``problems`` is None after a timeout.
    write_problem = find_write_problem(get_connection())
    is_standby = write_problem is not None and write_problem.kind is Kind.STANDBY
    problems: list[Problem] | None
    if write_problem and (is_standby or tenants is not None):
        health = None
        problems = [write_problem]
    elif tenants is None:
        health = cached(request, lambda: _read_health(write_problem), "health")
        problems = health.problems if health else None
    else:
        health = None
        key = (sorted(tenants), get_language())
        problems = cached(request, lambda: _read_own_problems(tenants), "own", key)
    may_query_more = write_problem is None and problems is not None
    redrives = (with_timeout(lambda: read_redrives(request)) if may_query_more else None) or []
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
    names_to_pause = [name_to_pause(problem, request) for problem in problems]
    pauses = (
        with_timeout(lambda: read_job_pauses(get_connection())) if any(names_to_pause) else None
    )
    paused = {name for pause in pauses or () for name in pause.job_names}
    for problem, name in zip(problems, names_to_pause, strict=True):
        fix = fix_for(problem, request)
        if fix and name and name not in paused:
            fix = replace(fix, pause=admin_url(request, "activejob", "pause-job", job=name))
        if fix and any(redrive.covers(problem) for redrive in redrives):
            # These jobs are already being redriven. Say so, and link to them instead of to a
            # retry.
            remedies = (remedy(_("A retry is under way.")), *problem.remedies[1:])
            fix = fix if fix.is_alternative else replace(fix, label=fix.about_label, url=fix.about)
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


def _overview(request: HttpRequest) -> dict[str, Any]:
    """Return the context of the current shard: its problems, and each permitted section."""
    user = request.user
    sees_all = tenant_scope(request.user) is None
    sees = {
        "queues": sees_all and may(user, "django_pgjobs.view_activejob"),
        "errors": may(user, "django_pgjobs.view_jobattempt"),
        "workers": may(user, "django_pgjobs.view_jobworker"),
        "schedules": may(user, "django_pgjobs.view_cronschedule"),
    }
    page = _only_problems(request)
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
        "may_pause": may(user, PAUSE_QUEUE),
        "errors": read_recent_errors(request) if sees["errors"] else None,
        "hosts": with_timeout(read_hosts) if sees["workers"] else None,
        "schedules": schedules,
        "tenant_names": _name_tenants(request, schedules or []),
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
    rows = cached(request, lambda: read_periods(get_connection(), *axis, span.periods), axis)
    if rows is None:
        return None
    if not any(map(any, rows)):
        return []
    completed, failed, waits = zip(*rows, strict=True)
    return [chart_of_counts(*axis, completed, failed), chart_of_times(*axis, waits)]


def _chart_week(request: HttpRequest, since: datetime) -> list[Chart] | None:
    """Chart the statistics of job names, because those of queues are kept for only a day."""
    periods = cached(request, lambda: read_week(since), "week", since)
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
    return text % {"count": counted(jobs, has_more=has_more)}


def _retrying_state(health: HealthData) -> str:
    """Return the state whose list has most of the jobs that are being retried."""
    jobs = sum(failures.jobs for failures in health.backlog.failures)
    in_steps = sum(failures.in_steps for failures in health.backlog.failures)
    return (Suspension.STEP_RETRY if 2 * in_steps > jobs else JobStatus.FAILED).value


def read_next_schedules(user: Actor) -> list[NextSchedule]:
    """Return the next schedules of the tenants that the user may see, soonest first."""
    visible = within(in_state(CronSchedule.objects.all(), "active"), tenant_scope(user))
    schedules = list(
        visible.annotate(stored_key=_TENANT_KEY).order_by("next_run_at")[:_SCHEDULES_AT_MOST]
    )
    fired = [schedule for schedule in schedules if schedule.last_job_id]
    job_ids = [schedule.last_job_id for schedule in fired]
    history = CompletedJob.objects.only("status", "locked_at", "completed_at", "error_class")
    if fired:
        since = min(schedule.last_run_at or schedule.created_at for schedule in fired)
        history = history.filter(completed_at__gt=since - CLOCK_SKEW)
    tables = (ActiveJob.objects.only("status"), history)
    jobs = {job.pk: job for table in tables for job in table.filter(pk__in=job_ids)}
    deleted = _read_deleted_runs(
        [schedule for schedule in fired if schedule.last_job_id not in jobs]
    )
    return [
        deleted.get(schedule.pk) or _with_last_run(schedule, jobs.get(schedule.last_job_id))
        for schedule in schedules
    ]


def _read_deleted_runs(schedules: list[CronSchedule]) -> dict[int, NextSchedule]:
    """Return, by id, the schedules whose latest job was deleted early by a retention rule."""
    by_id = {schedule.pk: schedule for schedule in schedules}
    runs = list_runs(get_connection(), list(by_id), limit=_RUNS_READ) if by_id else []
    return {
        run.schedule_id: NextSchedule(by_id[run.schedule_id], JobStatus(run.status), run.took)
        for run in runs
        if run.status and run.job_id == by_id[run.schedule_id].last_job_id
    }


def _name_tenants(request: HttpRequest, rows: list[NextSchedule]) -> dict[int, str]:
    keys = [StoredKey(row.schedule.tenant_id, vars(row.schedule)["stored_key"]) for row in rows]
    names = read_tenant_names(key.tenant_id for key in keys)
    return shown_keys(keys, shows_payloads=may_see_payloads(request)) | names


def _with_last_run(schedule: CronSchedule, job: ActiveJob | CompletedJob | None) -> NextSchedule:
    if not isinstance(job, CompletedJob):
        return NextSchedule(schedule, JobStatus(job.status) if job else None)
    took = job.completed_at - job.locked_at if job.locked_at else None
    return NextSchedule(schedule, JobStatus(job.status), took, short_class(job.error_class))


@dataclass(frozen=True, slots=True)
class Redrive:
    """An unfinished bulk redrive, as of the server's time ``now``.

    Attributes:
        url: Its progress page, or empty if the user may not open that.
        has_all_tenants: Whether it applies to every tenant that the user sees.
    """

    action: BulkAct
    now: datetime
    url: str
    has_all_tenants: bool

    def covers(self, problem: Problem) -> bool:
        """Return whether it is certain to reach all the dead jobs of a problem."""
        job_filter = requested_filter(self.action)
        asked_at = aware(self.action.asked_at)
        # Only a problem of dead jobs has ``advice`` to redrive. ``age`` and ``last_age`` are the
        # times since the first and the latest of them died.
        if not problem.advice or problem.age is None or problem.last_age is None:
            return False
        return (
            self.has_all_tenants
            and isinstance(job_filter, UnsuccessfulFilter)
            and (job_filter.status, job_filter.queue, job_filter.batch)
            == (JobStatus.DEAD.value, None, None)
            and job_filter.job in {None, problem.job_name}
            and job_filter.fingerprint in {None, problem.name}
            and job_filter.error_classes in {None, problem.error_classes}
            # A filter with ``fault`` skips webhooks that failed at a customer's endpoint. So do
            # problems, except those of a user who is limited to some tenants.
            and (job_filter.fault is None or self.action.tenants is None)
            # The redrive's time range must include the first death and the latest one.
            and (job_filter.since is None or aware(job_filter.since) <= self.now - problem.age)
            and self.now - problem.last_age < min(asked_at, aware(job_filter.until or asked_at))
        )


def read_redrives(request: HttpRequest) -> list[Redrive]:
    """Return the oldest unfinished redrives that the user may see."""
    if not may(request.user, "django_pgjobs.view_completedjob"):
        return []
    rows = BulkAct.objects.filter(act="redrive", ended_at=None)
    tenants = tenant_scope(request.user)
    if tenants is not None:
        rows = rows.filter(tenants__within=sorted(tenants)).exclude(tenants__within=[])
    if not (actions := list(rows.order_by("pk")[:_REDRIVES_AT_MOST])):
        return []
    now = read_now(get_connection())
    return [
        Redrive(
            action,
            now,
            _progress_url(action, request),
            action.tenants is None or frozenset(action.tenants) == tenants,
        )
        for action in actions
    ]


def _progress_url(action: BulkAct, request: HttpRequest) -> str:
    if not may(request.user, "django_pgjobs.view_auditentry"):
        return ""
    url = admin_url(request, "auditentry", "change", action.pk)
    return with_shard(url, get_settings().database)
