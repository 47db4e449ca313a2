"""The overview: problems and their fixes, queues, errors, workers and schedules.

``overview`` builds the template context from two parts:

- ``_problem_context`` has the problems, the notices and the title. A problem's *fix* is its
  buttons. A *notice* reports something that isn't a problem, such as a redrive that is under way.
- ``_full_context`` adds the other sections, such as the queues and the charts.

With shards, the first part is merged from all of them, and the second is that of the page's shard.

A *hold* is a pause or a cap that an operator has set. The *health* data is what the health check
has read about all tenants. It is None for a user who is limited to some tenants, on a standby, and
after a timeout.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any, Final, NamedTuple

from django.http import HttpRequest
from django.utils.translation import get_language

from ...conf import get_connection, get_settings
from ...monitoring.database.findings import format_number
from ...monitoring.job_figures import DAY, HOUR, WEEK
from ...monitoring.status.causes import rank
from ...monitoring.status.disruptions import find_write_problem
from ...monitoring.status.health import HealthData, read_problems_of_tenants
from ...monitoring.status.named_tenants import find_hashed_tenants
from ...monitoring.status.problems import Kind, Problem, format_job_count
from ...monitoring.status.remedies import remedy
from ...monitoring.status.site_problems import problems_of_locks
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.actions import PAUSE_QUEUE
from ...states import JobStatus
from ...store.copies.environment import find_original
from ...store.maintenance.database_state import ServerState, inspect_server
from ...store.monitoring.server import ServerMode
from ...store.operations.pauses import read_job_pauses
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..common.base import may_see_payloads
from ..common.links import admin_url
from ..common.shards import ask_available_shards, shard_down_message, shard_of_page
from ..common.tenancy import visible_tenant_labels
from ..common.timeouts import cached_with_timeout, with_timeout
from ..errors import read_recent_errors
from ..jobs.lists import WorkflowState
from ..queues.rows import QueueFigures, queue_rows, read_figures
from . import holds
from .activity import read_activity
from .fixes import Fix, fix_for, is_visible, job_name_to_pause
from .hosts import read_hosts
from .next_schedules import read_next_schedules, read_schedule_tenant_labels
from .notices import Redrive, is_heartbeat_withheld, read_dead_webhooks, read_redrives

ProblemWithFix = tuple[Problem, Fix | None]

#: The times that the charts can cover, by the value of ``?span=``. The default is an hour.
_SPANS: Final = {"day": DAY, "week": WEEK}


class _ShardStatus(NamedTuple):
    """A shard's problems, which are None after a timeout, and its health data."""

    problems: list[Problem] | None
    health: holds.HealthDataWithHolds | None = None


def overview(request: HttpRequest) -> dict[str, Any]:
    """Return the page's context, limited to what the user may see.

    A section is None if its queries timed out. Users who are limited to some tenants see no
    statistics that all tenants share.
    """
    if get_settings().shards:
        context = _overview_of_shards(request, shard_of_page(request))
    else:
        context = _full_context(request)
    if "health" not in context:
        # The page's shard is down.
        return context
    problems = [problem for problem, _fix in context["problems"]]
    names = _read_tenant_labels(request, problems, context["health"])
    return context | {
        "problems": [(problem.labeled(names), fix) for problem, fix in context["problems"]],
        "holds": holds.describe_holds(request, context["health"], problems, names),
    }


def _read_tenant_labels(
    request: HttpRequest, problems: list[Problem], health: holds.HealthDataWithHolds | None
) -> dict[int, str]:
    """Return the names or keys of the tenants of problems and holds, with one query for keys."""
    tenants = find_hashed_tenants(problems, health)
    tenants.update(filter(None, map(holds.tenant_of_hold, holds.visible_holds(request, health))))
    if not tenants:
        return {}
    return with_timeout(lambda: visible_tenant_labels(request, (), tenants)) or {}


def overview_title(request: HttpRequest) -> str:
    """Return the page's title, which counts the problems, without reading its other sections."""
    if get_settings().shards:
        context = _overview_of_shards(request, page_shard=None)
    else:
        context = _problem_context(request)
    return str(context["title"])


def _overview_of_shards(request: HttpRequest, page_shard: str | None) -> dict[str, Any]:
    """Return the problems and notices of all shards, and the other sections of ``page_shard``."""

    def read_shard() -> dict[str, Any]:
        is_page_shard = get_settings().database == page_shard
        return _full_context(request) if is_page_shard else _problem_context(request)

    contexts, down = ask_available_shards(read_shard)
    detail = _("Its jobs are not running, and no new jobs can be enqueued on it.")
    problems: list[ProblemWithFix] = [
        (Problem(shard_down_message(alias), detail, is_error=True), None) for alias in down
    ]
    for alias, context in contexts.items():
        problems += [_label_with_shard(alias, *with_fix) for with_fix in context["problems"]]
    problems.sort(key=lambda problem_with_fix: rank(problem_with_fix[0]))
    title = _title(
        len(problems),
        timed_out=any(context["timed_out"] for context in contexts.values()),
        is_healthy=all(context["is_healthy"] for context in contexts.values()),
    )
    merged: dict[str, Any] = {"problems": problems, "title": title}
    for kind in ("redrives", "webhooks"):
        merged[kind] = [notice for context in contexts.values() for notice in context[kind]]
    if page_shard is None or page_shard not in contexts:
        return {"request": request} | merged
    return contexts[page_shard] | merged


def _label_with_shard(alias: str, problem: Problem, fix: Fix | None) -> ProblemWithFix:
    return replace(problem, text=f"{alias}: {problem.text}"), fix and fix.on_shard(alias)


def _problem_context(request: HttpRequest) -> dict[str, Any]:
    """Return the part of the context that has the current shard's problems, notices and title."""
    tenants = tenant_scope(request.user)
    write_problem = find_write_problem(get_connection())
    problems, health = _read_status(request, tenants, write_problem)
    timed_out = problems is None
    may_query_more = write_problem is None and not timed_out
    redrives: list[Redrive] = []
    if may_query_more:
        redrives = with_timeout(lambda: read_redrives(request)) or []
    with_fixes: list[ProblemWithFix] = []
    if problems is not None:
        visible = list(_visible_problems(problems, request))
        with_fixes = list(_with_fixes(visible, redrives, request))
    elif tenants is None:
        # The health check timed out, perhaps because of a lock, so report locks. They get no
        # button: the health page shows a lock only after the maintenance process has seen it.
        locks = with_timeout(_read_locks) or ()
        with_fixes = [(problem, None) for problem in _visible_problems(locks, request)]
    # An empty list of problems isn't enough, because some may be hidden from this user.
    is_healthy = health is not None and not health.problems
    if may_query_more and with_timeout(lambda: bool(find_original(get_connection()))):
        with_fixes.insert(0, (_copy_problem(), None))
        is_healthy = False
    return {
        "health": health,
        "is_standby": _is_standby(write_problem),
        "problems": with_fixes,
        "redrives": redrives,
        "webhooks": read_dead_webhooks(request) if health else [],
        "timed_out": timed_out,
        "is_healthy": is_healthy,
        "title": _title(len(with_fixes), timed_out=timed_out, is_healthy=is_healthy),
    }


def _copy_problem() -> Problem:
    return Problem(
        _("This database was copied or restored from another one, so no job runs on it."),
        _(
            "If it is a copy, run manage.py pgjobs_adopt_copy. If it replaces the original, run "
            "manage.py pgjobs_environment --clear."
        ),
        is_error=True,
    )


def _read_status(
    request: HttpRequest, tenants: frozenset[int] | None, write_problem: Problem | None
) -> _ShardStatus:
    """Run the health check, or as much of it as the database and the user allow.

    Args:
        request: The request for the page.
        tenants: The tenants that the user is limited to, or None for all.
        write_problem: Why the database refuses writes, or None if it accepts them.
    """
    if write_problem and (_is_standby(write_problem) or tenants is not None):
        return _ShardStatus([write_problem])
    if tenants is None:
        health = cached_with_timeout(request, lambda: _read_health(write_problem), "health")
        return _ShardStatus(health.problems if health else None, health)
    # A user who is limited to some tenants gets only those tenants' problems.
    key = (sorted(tenants), get_language())
    problems = cached_with_timeout(request, lambda: _read_own_problems(tenants), "own", key)
    return _ShardStatus(problems)


def _is_standby(write_problem: Problem | None) -> bool:
    return write_problem is not None and write_problem.kind is Kind.STANDBY


def _with_fixes(
    problems: list[Problem], redrives: list[Redrive], request: HttpRequest
) -> Iterator[ProblemWithFix]:
    """Yield each problem with its buttons, leaving out what has already been done."""
    # For each problem, the job name that it offers to pause, or "".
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
            # These jobs are already being redriven. Say so in place of the first remedy, which is
            # to retry them, and turn its button into a link to the jobs.
            remedies = (remedy(_("A retry is under way.")), *problem.remedies[1:])
            if not fix.is_alternative:
                fix = replace(fix, label=fix.about_label, url=fix.about)
            yield problem.with_detail(problem.facts, *remedies), fix
        else:
            yield problem, fix


def _visible_problems(problems: Iterable[Problem], request: HttpRequest) -> Iterator[Problem]:
    """Yield the problems that the user may see. Replace a hidden one by those that it causes."""
    for problem in problems:
        consequences = list(_visible_problems(problem.consequences, request))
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
    context = _problem_context(request)
    if context["is_standby"]:
        return context | {"request": request}
    health = context["health"]
    if health and health.mode != "writable":
        # Workers can't record their heartbeats, so they would seem to be missing.
        sees["workers"] = False
    figures = QueueFigures()
    if sees["queues"]:
        figures = with_timeout(read_figures) or figures
    span = _SPANS.get(request.GET.get("span", ""), HOUR)
    schedules = with_timeout(lambda: read_next_schedules(user)) if sees["schedules"] else []
    shows_summary = context["is_healthy"] and sees["queues"]
    activity = read_activity(request, span, health) if sees["queues"] else {}
    return context | {
        **activity,
        "is_day": span is DAY,
        "is_week": span is WEEK,
        "request": request,
        "summary": _describe_completed(figures) if shows_summary else "",
        "retrying": _describe_retries(health) if health else "",
        "retrying_state": _retrying_state(health) if health else "",
        "is_heartbeat_withheld": health is not None and is_heartbeat_withheld(),
        "sees": sees,
        "queues": queue_rows(health.queues, figures, request) if health else None,
        "may_pause": has_permission(user, PAUSE_QUEUE),
        "errors": read_recent_errors(request) if sees["errors"] else None,
        "hosts": with_timeout(read_hosts) if sees["workers"] else None,
        "schedules": schedules,
        "tenant_names": read_schedule_tenant_labels(request, schedules or []),
    }


def _read_health(write_problem: Problem | None) -> holds.HealthDataWithHolds:
    mode: ServerMode = "writable" if write_problem is None else "read_only"
    wrapper = get_connection()
    with wrapper.wrap_database_errors:
        return holds.read_with_holds(wrapper.connection, get_settings(), mode)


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


def _describe_completed(figures: QueueFigures) -> str:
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
