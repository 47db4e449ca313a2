"""The list of tenants, with their wait times and shares of the workers, and its search.

We have no table of tenants. Unless the setting TENANT_NAMES names the project's tenant model, a
search collects the ids that have jobs, schedules or settings, and asks the project for their
names.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect

from ..conf import get_connection, get_settings
from ..monitoring.durations import time_since
from ..monitoring.tenant_keys import read_tenant_labels
from ..operations import tenant_names
from ..operations.access.tenants import may_access_tenant, tenant_scope
from ..operations.tenant_names import SEARCHED_AT_MOST, find_tenant_id, search_tenants_by_name
from ..operations.typed_tenants import find_tenant_by_key
from ..shards import shard_of_tenant
from ..store.monitoring.lists import PENDING_AT_MOST, TENANTS_AT_MOST, TenantRow, list_tenants
from ..utils.translation import gettext as _
from .common.base import BIGINT, ExtraPagesAdmin, ListPage, may_see_payloads
from .common.links import admin_url
from .common.pagers import Paged, Pager, search_text
from .common.shards import ask_available_shards, shard_down_message, with_shard
from .common.tabs import tenant_url
from .common.timeouts import cached_with_timeout, with_timeout

#: Matches per page of a search.
_PAGE_SIZE: Final = 100


@dataclass(frozen=True, slots=True)
class TenantSummary:
    """One row of the tenants table.

    Attributes:
        row: The tenant's statistics.
        reason: Why the tenant's jobs are waiting, if known.
        is_late: The oldest pending job has waited longer than its queue's target.
        settings: The URL of the form that changes or adds the tenant's settings.
    """

    row: TenantRow
    reason: str
    is_late: bool
    settings: str


def read_list(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    """Return the tenants that have jobs, and the settings of the tenants not on this page."""
    tenants = tenant_scope(request.user)
    pager = Pager(request, TENANTS_AT_MOST)
    rows = cached_with_timeout(
        request, lambda: _read_tenants(tenants, pager), "tenants", tenants, pager.number
    )
    busy = [row.tenant_id for row in rows or ()]
    others = Pager(request, TENANTS_AT_MOST, "settings").read(
        page.get_queryset(request).exclude(pk__in=busy).order_by("pk")
    )
    summaries = [_summarize_tenant(request, row) for row in rows or ()]
    tenant_ids = [*busy, *(row.pk for row in others)]
    # Each row's ``tenants`` is the total number of tenants that have jobs.
    has_next = bool(rows and rows[0].tenants > pager.skipped + len(rows))
    return {
        "heading": _("Tenants with jobs"),
        "tenants": None if rows is None else Paged(summaries, pager, has_next=has_next),
        "count": rows[0].tenants if rows else 0,
        "others": others,
        "tenant_names": read_tenant_labels(tenant_ids, shows_payloads=may_see_payloads(request)),
        "may_change": page.has_change_permission(request),
        "may_add": page.has_add_permission(request),
        "counted": PENDING_AT_MOST,
    }


def _read_tenants(tenants: frozenset[int] | None, pager: Pager) -> list[TenantRow]:
    return list_tenants(
        get_connection(),
        get_settings(),
        tenants,
        skipped=pager.skipped,
        with_blocked=True,
        # Look for retries among at most this many waiting jobs.
        waiting=1_000,
    )


def _summarize_tenant(request: HttpRequest, row: TenantRow) -> TenantSummary:
    is_late = time_since(row.oldest_at) > row.target
    return TenantSummary(
        row,
        _explain_wait(row),
        is_late,
        settings_url(request, row.tenant_id, row.has_settings),
    )


def _explain_wait(row: TenantRow) -> str:
    """Return why a tenant's jobs are waiting, if known."""
    if row.waiting_since is None:
        return ""
    # If the job that has waited longest isn't the oldest pending one, it is blocked.
    reasons = [] if row.waiting_since == row.oldest_at else [_("blocked")]
    if row.is_paused:
        reasons.append(_("queue %(queue)s is paused") % {"queue": row.queue_name})
    if row.max_concurrent_jobs == 0:
        reasons.append(_("tenant is paused"))
    elif row.max_concurrent_jobs is not None and row.running >= row.max_concurrent_jobs:
        reasons.append(_("concurrency cap reached"))
    return "; ".join(reasons)


def settings_url(request: HttpRequest, tenant_id: int, has_settings: bool) -> str:
    """Return the URL of the form that changes or adds a tenant's settings."""
    if has_settings:
        return admin_url(request, "tenantconfig", "change", tenant_id)
    return admin_url(request, "tenantconfig", "add", tenant_id=str(tenant_id))


def show_matches(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """List the tenants that match ``?q=``, or open the only one. An empty search matches all."""
    page.require_view(request)
    text = search_text(request)
    after = find_tenant_id(request.GET.get("after", ""))
    lacks_names = bool(text) and get_settings().tenant_names is None
    matches: list[int] = []
    next_after = None
    is_first_page = after is None
    if not (lacks_names or text.isdecimal()):
        # Search by name, from the lowest possible id on the first page.
        matches, next_after = _search(request, text, BIGINT.start if after is None else after)
    if is_first_page:
        # Add the tenant whose id or string key is the text, if the user may see it.
        if (by_id := find_tenant_id(text)) is not None and may_access_tenant(request.user, by_id):
            matches = list(dict.fromkeys([by_id, *matches]))
        if by_key := find_tenant_by_key(text, tenant_scope(request.user)):
            matches = list(dict.fromkeys([*matches, by_key]))
    urls = {
        tenant: with_shard(tenant_url(request, tenant), shard_of_tenant(tenant))
        for tenant in matches
    }
    if text and len(matches) == 1 and is_first_page and next_after is None:
        return HttpResponseRedirect(urls[matches[0]])
    return page.render(
        request,
        "pgjobs/tenant_search.html",
        title=_("Search tenants") if text else _("All tenants"),
        text=text,
        rows=list(urls.items()),
        tenant_names=read_tenant_labels(matches, shows_payloads=may_see_payloads(request)),
        end=next_after,
        is_full=len(matches) >= _PAGE_SIZE,
        lacks_names=lacks_names,
    )


def _search(request: HttpRequest, text: str, after: int) -> tuple[list[int], int | None]:
    """Return a page of matches, and the id after which the search continues, if it does."""
    limit = SEARCHED_AT_MOST if text else _PAGE_SIZE
    candidates = sorted(
        tenant for tenant in _known_tenants(request, after, limit + 1) if tenant and tenant > after
    )
    matches = search_tenants_by_name(candidates[:limit], text) if text else candidates[:limit]
    if len(matches) > _PAGE_SIZE:
        return matches[:_PAGE_SIZE], matches[_PAGE_SIZE - 1]
    if len(candidates) > limit:
        return matches, candidates[limit - 1]
    return matches, None


def _known_tenants(request: HttpRequest, after: int, limit: int) -> set[int]:
    """Return at least the next ``limit`` of the user's tenants, from all shards."""
    if (own := tenant_scope(request.user)) is not None:
        return set(own)
    if (ids := tenant_names.read_model_tenant_ids(after, limit)) is not None:
        return ids
    read = partial(tenant_names.read_known_tenant_ids, after, limit)
    answers, down = ask_available_shards(lambda: with_timeout(read))
    for alias in down:
        messages.warning(request, shard_down_message(alias))
    if None in answers.values():
        messages.warning(request, _("The search timed out. Search by the tenant's id instead."))
    return {tenant for ids in answers.values() for tenant in ids or ()}
