"""Overview: problems with their remedies, queues, errors, workers and schedules on one page."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any, Final

from django.db import connections
from django.http import HttpRequest
from django.utils.formats import number_format
from django.utils.translation import get_language, ngettext
from django.utils.translation import gettext as _

from ...administration.actors import may
from ...administration.operations import PAUSE_QUEUE
from ...administration.tenants import tenants_of
from ...conf import get_settings
from ...observability.health import DEAD_WITHIN, Symptoms, read_problems_of_tenants, read_symptoms
from ...observability.problems import Problem
from ...observability.site_problems import problems_of_locks
from ...store.bundles import Bundle
from ...store.maintenance.database_state import ServerState, inspect_server
from ..common.shards import ask_those_up, shard_of_page, silence_of, with_shard
from ..common.timeouts import in_time, shared
from ..errors import read_errors
from ..queues.rows import QueueFigures, read_figures, rows_of
from .hosts import read_hosts
from .next_schedules import read_next_schedules
from .remedies import Remedy, is_visible, remedy_of

Shown = tuple[Problem, Remedy | None]

_HOUR: Final = timedelta(hours=1)
#: Whether an error is new is told by so much of the history: all of it would take long to plan.
_WEEK: Final = timedelta(days=7)
_ERRORS_AT_MOST: Final = 5


def overview(request: HttpRequest) -> dict[str, Any]:
    """Return the context of the page; a section is None if its figures took too long.

    Args:
        request: of a member of staff, who gets only what he may see. Whoever is limited to some
            tenants sees none of the figures that all of them share.
    """
    if not get_settings().shards:
        return _overview(request)
    # The sections are of one shard, the problems of all.
    shown = shard_of_page(request)
    pages, silent = ask_those_up(
        lambda: _overview(request) if get_settings().database == shown else _only_problems(request)
    )
    detail = _("Its jobs wait, and no new ones can be enqueued there.")
    problems: list[Shown] = [
        (Problem(silence_of(one), detail, is_error=True), None) for one in silent
    ]
    problems += [_of_shard(alias, *one) for alias in pages for one in pages[alias]["problems"]]
    problems.sort(key=lambda one: not one[0].is_error)
    title = _title_of(
        len(problems),
        is_late=any(page["is_late"] for page in pages.values()),
        is_well=all(page["is_well"] for page in pages.values()),
    )
    return pages.get(shown, {"request": request}) | {"problems": problems, "title": title}


def _of_shard(alias: str, problem: Problem, remedy: Remedy | None) -> Shown:
    there = remedy and replace(
        remedy, address=with_shard(remedy.address, alias), about=with_shard(remedy.about, alias)
    )
    return replace(problem, text=f"{alias}: {problem.text}"), there


def _only_problems(request: HttpRequest) -> dict[str, Any]:
    tenants = tenants_of(request.user)
    if tenants is None:
        health = shared(request, _read_health, "health")
        found = health.problems if health else None
    else:
        health = None
        key = (sorted(tenants), get_language())
        found = shared(request, lambda: _read_own_problems(tenants), "own", key)
    shown = [(problem, remedy_of(problem, request)) for problem in found or ()]
    if found is None and tenants is None:
        # Without a button: the page of findings knows of a lock only when maintenance has looked.
        shown = [(problem, None) for problem in in_time(_read_locks) or ()]
    return {
        "health": health,
        "problems": [one for one in shown if is_visible(one[0], request)],
        "is_late": found is None,
        # Not the same as no problems: the user may not see all of them.
        "is_well": health is not None and not health.problems,
    }


def _overview(request: HttpRequest) -> dict[str, Any]:
    user, sees_all = request.user, tenants_of(request.user) is None
    sees = {
        "queues": sees_all and may(user, "django_pgjobs.view_activejob"),
        "errors": may(user, "django_pgjobs.view_jobattempt"),
        "workers": may(user, "django_pgjobs.view_jobworker"),
        "schedules": may(user, "django_pgjobs.view_cronschedule"),
    }
    found = _only_problems(request)
    health = found["health"]
    figures = _read_figures() if sees["queues"] else QueueFigures()
    return found | {
        "request": request,
        "title": _title_of(
            len(found["problems"]), is_late=found["is_late"], is_well=found["is_well"]
        ),
        "calm": _praise(figures) if found["is_well"] and sees["queues"] else "",
        "sees": sees,
        "queues": rows_of(health.queues, figures, request) if health else None,
        "may_pause": may(user, PAUSE_QUEUE),
        "errors": read_errors(
            request,
            within=_HOUR,
            dead_for=DEAD_WITHIN,
            first_within=_WEEK,
            bars=60,
            limit=_ERRORS_AT_MOST,
        )
        if sees["errors"]
        else None,
        "hosts": in_time(read_hosts) if sees["workers"] else None,
        "schedules": in_time(lambda: read_next_schedules(user)) if sees["schedules"] else None,
    }


def _read_health() -> Symptoms:
    settings = get_settings()
    wrapper = connections[settings.database]
    with wrapper.wrap_database_errors:
        return read_symptoms(wrapper.connection, settings)


def _read_own_problems(tenants: frozenset[int]) -> list[Problem]:
    settings = get_settings()
    return read_problems_of_tenants(connections[settings.database], settings, tenants)


def _read_locks() -> list[Problem]:
    facts = inspect_server(connections[get_settings().database])
    return list(problems_of_locks(ServerState.from_facts(facts)))


def _read_figures() -> QueueFigures:
    return in_time(lambda: read_figures(Bundle())) or QueueFigures()


def _title_of(problems: int, *, is_late: bool, is_well: bool) -> str:
    if is_late:
        return _("The database takes long to answer")
    if not problems:
        return _("All is well") if is_well else _("Overview")
    return ngettext("%(count)d problem", "%(count)d problems", problems) % {"count": problems}


def _praise(figures: QueueFigures) -> str:
    completed = sum(sum(hour.completed) for hour in figures.hours.values())
    text = ngettext(
        "%(count)s job was completed in the last hour.",
        "%(count)s jobs were completed in the last hour.",
        completed,
    )
    return text % {"count": number_format(completed, force_grouping=True)}
