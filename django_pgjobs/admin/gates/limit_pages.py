"""The page that lists circuit breakers and limits together, and the usage of one limit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from django.db.models import Q, QuerySet
from django.http import HttpRequest
from django.utils.translation import gettext as _

from ...administration.access.actors import may
from ...administration.operations import MANAGE_BREAKER
from ...conf import get_connection
from ...gate_names import GROUP, LIMIT
from ...models import ActiveJob, Breaker, Limit, Quota
from ...observability.durations import duration
from ...store.monitoring.gates import count_held
from ...store.monitoring.lists import BreakerHour, LimitRow, list_limits, list_outcomes
from ..common.charts import Sparkline, sparkline
from ..common.lists import ListPage
from ..common.timeouts import with_timeout
from ..jobs.tables import visible_jobs

#: Counts of blocked jobs stop here.
COUNT_AT_MOST: Final = 10_000

#: The most keys of limits that are scanned, and the most that are shown.
_SCANNED: Final = 1_000
_SHOWN: Final = 100

#: The most groups that are shown.
_GROUPS: Final = 20


@dataclass(frozen=True, slots=True)
class BreakerLine:
    """A row of the breaker table.

    Attributes:
        job_names: the jobs behind the breaker or, for a key, behind its parent.
        held: the number of jobs that it blocks.
        chart: successes and failures in the last hour; None if there were no calls.
    """

    breaker: Breaker
    job_names: Sequence[str]
    held: int
    chart: Sparkline | None


@dataclass(frozen=True, slots=True)
class LimitLine:
    """A row of the limit table. ``part`` is the usage from 0 to 1; ``used`` spells it out."""

    row: LimitRow
    part: float
    used: str

    @property
    def gate(self) -> str:
        """The ``held_by`` of the jobs that it blocks."""
        return LIMIT + self.row.name + (f"/{self.row.key}" if self.row.key else "")


def read_gates(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    """Return the template context, with the breakers and limits that the user may view."""
    may_see = {
        model: (other := page.admin_site._registry.get(model)) is not None
        and other.has_view_permission(request)
        for model in (Breaker, Limit, Quota)
    }
    limits = with_timeout(_read_limits) if may_see[Limit] else None
    jobs = visible_jobs(page.admin_site, request).get(ActiveJob)
    return {
        "groups": None if jobs is None else with_timeout(lambda: _read_groups(jobs)),
        "title": _("Limits"),
        "heading": _("Circuit breakers and limits"),
        "breakers": with_timeout(_read_breakers) if may_see[Breaker] else None,
        "limits": None if limits is None else limits[:_SHOWN],
        "has_more": limits is not None and len(limits) > _SHOWN,
        "may_see_breakers": may_see[Breaker],
        "may_see_limits": may_see[Limit],
        "may_see_quotas": may_see[Quota],
        "may_manage": may(request.user, MANAGE_BREAKER),
        "may_change": may(request.user, "django_pgjobs.change_limit"),
        "counted": COUNT_AT_MOST,
    }


def read_usage(name: str) -> dict[str, Any]:
    """Return the template context that shows one limit's usage."""
    lines = with_timeout(lambda: _read_limits(3 * _SCANNED))
    own = None if lines is None else [line for line in lines if line.row.name == name]
    return {
        "subtitle": _("Limit %(name)s") % {"name": name},
        "limits": own and own[:_SHOWN],
        "has_more": len(own or ()) > _SHOWN,
        "counted": COUNT_AT_MOST,
    }


def _read_breakers() -> list[BreakerLine]:
    """Return the declared breakers and their keys that are not closed. Closed ones come last."""
    rows = Breaker.objects.filter(Q(keyed_by=None) | ~Q(state=Breaker.State.CLOSED))
    declared = {row.pk: row for row in rows if row.keyed_by is None}
    keys = [row for row in rows if row.keyed_by in declared]
    breakers = sorted(
        [*declared.values(), *keys[:_SHOWN]],
        key=lambda breaker: (breaker.state == Breaker.State.CLOSED, breaker.name),
    )
    return describe_breakers(breakers)


def describe_breakers(breakers: Sequence[Breaker]) -> list[BreakerLine]:
    """Return the table row of each breaker."""
    connection = get_connection()
    names = dict(Breaker.objects.filter(keyed_by=None).values_list("pk", "job_names"))
    held = {row.name: row.jobs for row in count_held(connection, limit=COUNT_AT_MOST)}
    hours = {hour.name: hour for hour in list_outcomes(connection, [row.pk for row in breakers])}
    return [
        BreakerLine(
            breaker,
            names.get(breaker.keyed_by or breaker.pk, ()),
            held.get(breaker.pk, 0),
            _chart(hours.get(breaker.pk)),
        )
        for breaker in breakers
    ]


def _read_groups(jobs: QuerySet[Any]) -> list[tuple[str, str, int]]:
    """Return the gate, key and blocked jobs of the longest groups among the first rows."""
    blocked = jobs.filter(held_by__startswith=GROUP).order_by("held_by")
    counts = Counter(blocked.values_list("held_by", flat=True)[:COUNT_AT_MOST])
    return [(gate, gate.partition("/")[2], count) for gate, count in counts.most_common(_GROUPS)]


def _chart(hour: BreakerHour | None) -> Sparkline | None:
    return None if hour is None else sparkline(hour.successes, hour.failures)


def _read_limits(limit: int = _SHOWN + 1) -> list[LimitLine]:
    rows = list_limits(
        get_connection(),
        walked=_SCANNED,
        counted=COUNT_AT_MOST,
        limit=limit,
    )
    return [_line_of(row) for row in rows]


def _line_of(row: LimitRow) -> LimitLine:
    """Return a limit's table row. The text lists all its bounds; the bar shows the fullest."""
    period = duration(row.period)
    bounds = [
        (row.inside, row.at_a_time, _("%(used)d of %(most)d running")),
        (row.used, row.per_period, _("%(used)d of %(most)d in %(period)s")),
    ]
    parts = [
        (
            min(1.0, used / most) if most else 1.0,
            text % {"used": used, "most": most, "period": period},
        )
        for used, most, text in bounds
        if used is not None and most is not None
    ]
    fullest = max((part for part, _text in parts), default=0.0)
    return LimitLine(row, fullest, ", ".join(text for _part, text in parts) or _("unlimited"))
