"""Admin of what holds jobs back: circuit breakers, and limits with their keys, on one page."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin
from django.db import connections
from django.db.models import Q
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration.actors import may
from ...administration.operations import MANAGE_BREAKER
from ...conf import get_settings
from ...models import Breaker, Limit, Quota
from ...observability.durations import duration
from ...store.monitoring.lists import BreakerHour, LimitRow, list_limits, list_outcomes
from ...store.monitoring.gates import count_held
from ..common.base import ConfigAdmin
from ..common.charts import Sparkline, sparkline
from ..common.lists import ListPage
from ..common.timeouts import in_time

#: Jobs that are held back are counted no further.
COUNT_AT_MOST: Final = 10_000

#: Keys of limits that are looked at, and shown.
_WALKED: Final = 1_000
_SHOWN: Final = 100


@dataclass(frozen=True, slots=True)
class BreakerLine:
    """A breaker as the page shows it.

    Attributes:
        breaker: its row.
        job_names: of the jobs behind it, or behind the breaker that it is a key of.
        held: jobs that it holds back.
        chart: how calls behind it have ended in the last hour; None without any.
    """

    breaker: Breaker
    job_names: Sequence[str]
    held: int
    chart: Sparkline | None


@dataclass(frozen=True, slots=True)
class LimitLine:
    """A limit or one of its keys as the page shows it.

    Attributes:
        row: its figures.
        part: how much of it is used, from 0 to 1.
        used: the same in words.
    """

    row: LimitRow
    part: float
    used: str


def read_holds(page: Any, request: HttpRequest) -> dict[str, Any]:
    """Return what holds jobs back, as far as the user may see it.

    Args:
        page: the admin of limits or of breakers.
        request: of the user.
    """
    may_see = {
        model: (other := page.admin_site._registry.get(model)) is not None
        and other.has_view_permission(request)
        for model in (Breaker, Limit, Quota)
    }
    limits = in_time(_read_limits) if may_see[Limit] else None
    return {
        "title": _("Limits"),
        "heading": _("What holds jobs back"),
        "breakers": in_time(_read_breakers) if may_see[Breaker] else None,
        "limits": None if limits is None else limits[:_SHOWN],
        "has_more": limits is not None and len(limits) > _SHOWN,
        "may_see_breakers": may_see[Breaker],
        "may_see_limits": may_see[Limit],
        "may_see_quotas": may_see[Quota],
        "may_manage": may(request.user, MANAGE_BREAKER),
        "may_change": may(request.user, "django_pgjobs.change_limit"),
        "counted": COUNT_AT_MOST,
    }


def _read_breakers() -> list[BreakerLine]:
    """Return the breakers, those that are not closed first, and the keys that are not closed."""
    connection = connections[get_settings().database]
    rows = Breaker.objects.filter(Q(keyed_by=None) | ~Q(state=Breaker.State.CLOSED))
    declared = {row.pk: row for row in rows if row.keyed_by is None}
    keys = [row for row in rows if row.keyed_by in declared]
    breakers = sorted(
        [*declared.values(), *keys[:_SHOWN]],
        key=lambda breaker: (breaker.state == Breaker.State.CLOSED, breaker.name),
    )
    held = {row.name: row.jobs for row in count_held(connection, limit=COUNT_AT_MOST)}
    hours = {hour.name: hour for hour in list_outcomes(connection, [row.pk for row in breakers])}
    return [
        BreakerLine(
            breaker,
            declared[breaker.keyed_by or breaker.pk].job_names,
            held.get(breaker.pk, 0),
            _chart(hours.get(breaker.pk)),
        )
        for breaker in breakers
    ]


def _chart(hour: BreakerHour | None) -> Sparkline | None:
    return None if hour is None else sparkline(hour.successes, hour.failures)


def _read_limits() -> list[LimitLine]:
    rows = list_limits(
        connections[get_settings().database],
        walked=_WALKED,
        counted=COUNT_AT_MOST,
        limit=_SHOWN + 1,
    )
    return [_line_of(row) for row in rows]


def _line_of(row: LimitRow) -> LimitLine:
    """Return the table row of a limit: all its bounds in words, and the fullest as a bar."""
    period = duration(row.period)
    bounds = [
        (row.inside, row.at_a_time, _("%(used)d of %(most)d at a time")),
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
    return LimitLine(row, fullest, ", ".join(text for _part, text in parts) or _("no bound"))


def _override(label: Any) -> forms.IntegerField:
    return forms.IntegerField(
        label=label,
        help_text=gettext_lazy("Empty for what the code declares; 0 lets nothing begin."),
        required=False,
        min_value=0,
        max_value=2**31 - 1,
    )


class LimitForm(forms.ModelForm):  # type: ignore[type-arg]
    """Form of a limit: the overrides of its declared numbers."""

    at_a_time_override = _override(gettext_lazy("At a time"))
    per_period_override = _override(gettext_lazy("Per period"))

    class Meta:
        model = Limit
        fields = ("at_a_time_override", "per_period_override")


@admin.register(Limit)
class LimitAdmin(ConfigAdmin, ListPage):
    """The limits that jobs declare. A change holds for whatever begins from now on."""

    form = LimitForm
    list_template = "pgjobs/limits.html"
    read = read_holds
    fields: ClassVar[Any] = (
        "name",
        "at_a_time",
        "at_a_time_override",
        "per_period",
        "per_period_override",
        "period",
    )
    readonly_fields = ("name", "at_a_time", "per_period", "period")

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return False
