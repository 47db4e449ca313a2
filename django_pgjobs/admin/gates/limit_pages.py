"""The page that lists circuit breakers and limits together, and the usage of one limit.

A limit with ``per_tenant`` or ``by`` is counted separately for each *key*: a tenant, the values of
some arguments, or both, joined by commas. Each key has its own gate, ``NAME/KEY``, and its own row
in the table. Rows are selected by *ranges* of these names. A range is a pair of texts, like the
bounds of ``range()``: it has the names from the first up to, but not including, the second.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from django.db.models import Model, Q, QuerySet
from django.http import HttpRequest
from django.utils import timezone

from ...conf import get_connection
from ...definitions.gates.keys import shared_key, split_key
from ...definitions.gates.limits import Limit as Declaration
from ...models import ActiveJob, Breaker, Limit, Quota
from ...models.internal import JobSeat, LimitOverride, LimitUse
from ...monitoring.durations import duration, local_time
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.access.actors import has_permission
from ...operations.actions import MANAGE_BREAKER
from ...operations.actions.limit_keys import find_limit_declarations
from ...operations.actions.limits import CHANGE_LIMIT
from ...operations.tenant_names import find_hashed_ids, find_tenant_id, format_tenant
from ...operations.typed_keys import read_keys
from ...parsing import ParseError
from ...parsing.tenants import hash_text_key
from ...schema.gate_names import GROUP, LIMIT
from ...store.gates.overrides import may_override_keys
from ...store.monitoring.gates import count_held
from ...store.monitoring.lists import BreakerHour, LimitRow, list_limits, list_outcomes
from ...utils.translation import gettext as _
from ..common.base import ListPage, may_see_payloads
from ..common.charts import Sparkline, sparkline
from ..common.pagers import Paged, Pager, search_text
from ..common.timeouts import with_timeout
from ..jobs.tables import visible_jobs

#: Counts of blocked jobs stop here.
COUNT_AT_MOST: Final = 10_000

#: The most keys of limits that are scanned.
_SCANNED: Final = 1_000

#: Keys or breakers per page.
_ROWS_PER_PAGE: Final = 100

#: Groups per page.
_GROUPS_PER_PAGE: Final = 20

#: Gates sort by code point, so these bound the texts that start with a prefix.
_LOWEST_CHARACTER: Final = "\x01"
_HIGHEST_CHARACTER: Final = "\U0010ffff"

#: The most keys that a search takes from each table.
_FOUND_AT_MOST: Final = 100


@dataclass(frozen=True, slots=True)
class BreakerSummary:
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
class LimitSummary:
    """A row of the limit table.

    ``part`` is the fraction of the limit that is in use, and ``used`` spells that out, as in
    "3 of 5 running".
    """

    row: LimitRow
    part: float
    used: str
    key_label: str

    @property
    def is_paused(self) -> bool:
        """Whether it lets no job start."""
        return 0 in {self.row.concurrency, self.row.per_period}

    @property
    def gate(self) -> str:
        """The ``held_by`` of the jobs that it blocks."""
        return LIMIT + self.row.name + (f"/{self.row.key}" if self.row.key else "")


class _BlockedGroup(NamedTuple):
    """A group, and how many of its jobs wait for their turn."""

    gate: str
    tenant: int
    key: str
    jobs: int


def read_gates(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    """Return the template context, with the breakers and limits that the user may view."""
    may_see = {model: _may_view(page, request, model) for model in (Breaker, Limit, Quota)}
    text = search_text(request)
    limits = with_timeout(lambda: _search_limits(request, text)) if may_see[Limit] else None
    jobs = visible_jobs(page.admin_site, request).get(ActiveJob)
    groups = None if jobs is None else with_timeout(lambda: _read_groups(request, jobs, text))
    breakers = with_timeout(lambda: _read_breakers(request, text)) if may_see[Breaker] else None
    tenants = find_hashed_ids(summary.breaker.name for summary in breakers or ())
    tenants.update(group.tenant for group in groups or ())
    names = _read_tenant_labels(request, [row.key for row in limits or ()], tenants)
    return {
        "groups": None if groups is None else _label_groups(groups, names),
        "title": _("Limits"),
        "heading": _("Circuit breakers and limits"),
        "breakers": breakers,
        "tenant_names": names,
        "limits": None if limits is None else _label_limits(limits, names),
        "text": text,
        "may_see_breakers": may_see[Breaker],
        "may_see_limits": may_see[Limit],
        "may_see_quotas": may_see[Quota],
        "may_manage": has_permission(request.user, MANAGE_BREAKER),
        "may_change": has_permission(request.user, CHANGE_LIMIT),
        "counted": COUNT_AT_MOST,
    }


def _may_view(page: ListPage, request: HttpRequest, model: type[Model]) -> bool:
    model_admin = page.admin_site._registry.get(model)
    return model_admin is not None and model_admin.has_view_permission(request)


def read_usage(request: HttpRequest, name: str) -> dict[str, Any]:
    """Return the template context that shows one limit's usage."""
    ranges = _ranges_with_subkeys(name, "/")
    declarations = find_limit_declarations(name)
    return {
        "is_per_tenant": any(limit.per_tenant for limit in declarations),
        "has_keys": any(limit.by for limit in declarations),
        "may_change": has_permission(request.user, CHANGE_LIMIT),
        "subtitle": _("Limit %(name)s") % {"name": name},
        "limits": with_timeout(lambda: _read_limits(request, ranges)),
        "counted": COUNT_AT_MOST,
    }


def read_tenant_limits(request: HttpRequest, tenant: int) -> Paged[LimitSummary]:
    """Return a tenant's usage of the limits that are declared with ``per_tenant``."""
    return _read_limits(request, _tenant_ranges(tenant))


def _read_breakers(request: HttpRequest, text: str) -> Paged[BreakerSummary]:
    """Return the declared breakers and their keys that are not closed. Closed ones come last."""
    # A breaker can have a separate row for each key. Such a row names its parent in ``keyed_by``.
    is_closed = Q(state=Breaker.State.CLOSED)
    declared = Breaker.objects.filter(keyed_by=None).values("pk")
    matches = Q(name__icontains=text)
    if tenant := find_tenant_id(text):
        matches |= Q(name__contains=str(tenant))
    is_declared = Q(keyed_by=None)
    is_unclosed_key = Q(keyed_by__in=declared) & ~is_closed
    rows = Breaker.objects.filter(is_declared | is_unclosed_key, matches)
    ranked = rows.alias(is_closed=is_closed).order_by("is_closed", "name")
    breakers = Pager(request, _ROWS_PER_PAGE, "breakers").read(ranked)
    return breakers.with_rows(describe_breakers(breakers))


def describe_breakers(breakers: Sequence[Breaker]) -> list[BreakerSummary]:
    """Return the table row of each breaker."""
    connection = get_connection()
    names = dict(Breaker.objects.filter(keyed_by=None).values_list("pk", "job_names"))
    blocked_counts = {row.name: row.jobs for row in count_held(connection, limit=COUNT_AT_MOST)}
    hours = {hour.name: hour for hour in list_outcomes(connection, [row.pk for row in breakers])}
    return [
        BreakerSummary(
            breaker,
            job_names=names.get(breaker.keyed_by or breaker.pk, ()),
            held=blocked_counts.get(breaker.pk, 0),
            chart=_chart(hours.get(breaker.pk)),
        )
        for breaker in breakers
    ]


def _read_groups(request: HttpRequest, jobs: QuerySet[Any], text: str) -> Paged[_BlockedGroup]:
    """Return the groups with the most blocked jobs.

    Only the first ``COUNT_AT_MOST`` blocked jobs are counted.
    """
    blocked = jobs.filter(held_by__startswith=GROUP, held_by__icontains=text).order_by("held_by")
    counts = Counter(blocked.values_list("held_by", flat=True)[:COUNT_AT_MOST])
    groups = Pager(request, _GROUPS_PER_PAGE, "groups").read(counts.most_common())
    return groups.with_rows(_blocked_group(gate, count) for gate, count in groups)


def _blocked_group(gate: str, jobs: int) -> _BlockedGroup:
    # A group's gate is named TENANT/KEY, after the prefix GROUP.
    tenant, _slash, key = gate.removeprefix(GROUP).partition("/")
    return _BlockedGroup(gate, int(tenant), key, jobs)


def _label_groups(
    groups: Paged[_BlockedGroup], names: dict[int, str]
) -> Paged[tuple[str, str, str, int]]:
    return groups.with_rows(
        (gate, format_tenant(tenant, names), key, jobs) for gate, tenant, key, jobs in groups
    )


def _chart(hour: BreakerHour | None) -> Sparkline | None:
    return None if hour is None else sparkline(hour.successes, hour.failures)


def _search_limits(request: HttpRequest, text: str) -> Paged[LimitRow]:
    """Return the limits whose name or key starts with ``text``, or whose tenant it is."""
    names = Limit.objects.values_list("pk", flat=True) if text else ()
    prefixes = [text, *(prefix for name in names for prefix in _find_prefixes(name, text))]
    ranges = [_starting_with(prefix) for prefix in prefixes]
    # The text may be a tenant's string key, or else contain its id or UUID.
    if text:
        ranges += _tenant_ranges(hash_text_key(text))
    if (tenant := find_tenant_id(text)) is not None:
        ranges += _tenant_ranges(tenant)
    return _read_rows(request, ranges)


def _find_prefixes(name: str, text: str) -> list[str]:
    """Return the prefixes of a limit's gates in which a part of the key starts with ``text``.

    A key's *parts* are its tenant and the value of each argument as JSON. Only a search for the
    first part can use an index.
    """
    declarations = find_limit_declarations(name)
    # The text as the beginning of a JSON string, without the closing quote.
    open_string = json.dumps(text, ensure_ascii=False).removesuffix('"')
    starts = {
        text,
        open_string,
        *(key for limit in declarations for key in _possible_keys(limit, text)),
    }
    prefixes = [f"{name}/{start}" for start in starts]
    has_several_parts = any(len(limit.by) + limit.per_tenant > 1 for limit in declarations)
    if has_several_parts:
        # No index serves this search, so its timeout must not hide the other results.
        prefixes += with_timeout(partial(_search_later_parts, name, starts)) or []
    return prefixes


def _possible_keys(limit: Declaration, text: str) -> set[str]:
    """Return how ``text`` would be stored as the value of each of the limit's ``by`` arguments."""
    keys: set[str] = set()
    for argument in limit.by:
        with suppress(ParseError):
            keys.update(read_keys(limit, argument, text))
    return keys


def _search_later_parts(name: str, starts: set[str]) -> list[str]:
    """Return the gates in which a key part other than the first begins with one of ``starts``."""
    columns: dict[type[Model], str] = {ActiveJob: "held_by", JobSeat: "gate", LimitUse: "gate"}
    if may_override_keys(get_connection()):
        columns[LimitOverride] = "gate"
    gates: set[str] = set()
    for model, column in columns.items():
        in_limit = Q((f"{column}__startswith", f"{LIMIT}{name}/"))
        has_part = Q(*((f"{column}__contains", f",{start}") for start in starts), _connector=Q.OR)
        matches = model._default_manager.filter(in_limit, has_part).values_list(column, flat=True)
        gates.update(matches.distinct()[:_FOUND_AT_MOST])
    return [gate.removeprefix(LIMIT) for gate in gates]


def _tenant_ranges(tenant: int) -> list[tuple[str, str]]:
    """Return the ranges that cover a tenant's keys in every limit."""
    # Without arguments, this is the key that stands for the tenant as a whole.
    key = shared_key({}, (), tenant_id=tenant)
    names = Limit.objects.values_list("pk", flat=True)
    return [
        gate_range for name in names for gate_range in _ranges_with_subkeys(f"{name}/{key}", ",")
    ]


def _ranges_with_subkeys(subject: str, separator: str) -> list[tuple[str, str]]:
    """Return the ranges that cover one gate and the gates whose keys extend its key.

    For ``api`` and the separator ``/``, they cover ``api`` and ``api/7``, but not ``api2``.
    """
    return [(subject, subject + _LOWEST_CHARACTER), _starting_with(subject + separator)]


def _starting_with(prefix: str) -> tuple[str, str]:
    return prefix, prefix + _HIGHEST_CHARACTER


def _read_limits(request: HttpRequest, ranges: Sequence[tuple[str, str]]) -> Paged[LimitSummary]:
    rows = _read_rows(request, ranges)
    return _label_limits(rows, _read_tenant_labels(request, [row.key for row in rows]))


def _read_rows(request: HttpRequest, ranges: Sequence[tuple[str, str]]) -> Paged[LimitRow]:
    pager = Pager(request, _ROWS_PER_PAGE)
    rows = list_limits(
        get_connection(),
        ranges,
        walked=_SCANNED,
        counted=COUNT_AT_MOST,
        limit=pager.limit,
        skipped=pager.skipped,
    )
    return pager.cut(rows)


def is_in_use(name: str, key: str) -> bool:
    """Return whether a job runs with this key, is blocked by it, or counts toward its rate."""
    ranges = _ranges_with_subkeys(f"{name}/{key}", ",")
    rows = list_limits(
        get_connection(), ranges, walked=_SCANNED, counted=1, limit=_SCANNED, skipped=0
    )
    # These count the permits in use, the starts in the current period, and the blocked jobs.
    return any(row.inside or row.used or row.waiting for row in rows)


def _label_limits(rows: Paged[LimitRow], names: dict[int, str]) -> Paged[LimitSummary]:
    return rows.with_rows(_summarize_limit(row, label_key(row.key, names)) for row in rows)


def _read_tenant_labels(
    request: HttpRequest, keys: Iterable[str], others: Iterable[int] = ()
) -> dict[int, str]:
    """Return the labels that the user may see, for the tenants in ``keys`` and in ``others``."""
    tenants = [tenant for tenant, _arguments in map(split_key, keys) if tenant is not None]
    return read_tenant_labels([*tenants, *others], shows_payloads=may_see_payloads(request))


def read_key_label(request: HttpRequest, key: str) -> str:
    """Return how a limit's key is shown: with its tenant's name or key, if there is one."""
    return label_key(key, _read_tenant_labels(request, [key]))


def label_key(key: str, names: dict[int, str]) -> str:
    """Like ``read_key_label``, for tenant names that have already been read."""
    tenant, arguments = split_key(key)
    if tenant is None or tenant not in names:
        return key
    label = _("tenant %(id)s") % {"id": format_tenant(tenant, names)}
    return f"{label}, {arguments}" if arguments else label


def _summarize_limit(row: LimitRow, key_label: str) -> LimitSummary:
    """Return a limit's table row. The text lists all its bounds; the bar shows the fullest."""
    period = duration(row.period)
    # The concurrency limit and the rate limit, each as its usage, its maximum and its text.
    bounds = [
        (row.inside, row.concurrency, _("%(used)d of %(most)d running")),
        (row.used, row.per_period, _("%(used)d of %(most)d in %(period)s")),
    ]
    # For each bound that the limit has: the fraction in use, and its text.
    usages = []
    for used, most, text in bounds:
        if used is not None and most is not None:
            # A bound of 0 is full.
            fraction = min(1.0, used / most) if most else 1.0
            usages.append((fraction, text % {"used": used, "most": most, "period": period}))
    # A job can report that the limit is used up for some time, whatever the counts say.
    if row.exhausted_for:
        until = f"{local_time(timezone.now() + row.exhausted_for):%H:%M:%S}"
        usages.append((1.0, _("reported as exhausted until %(time)s") % {"time": until}))
    fullest = max((fraction for fraction, _text in usages), default=0.0)
    usage = ", ".join(text for _fraction, text in usages) or _("unlimited")
    return LimitSummary(row, part=fullest, used=usage, key_label=key_label)
