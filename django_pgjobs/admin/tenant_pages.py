"""The tenants page: wait times and shares of the workers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from django.http import HttpRequest

from ..conf import get_connection, get_settings
from ..monitoring.durations import time_since
from ..monitoring.tenant_keys import read_tenant_labels
from ..operations.access.tenants import tenant_scope
from ..store.monitoring.lists import PENDING_AT_MOST, TENANTS_AT_MOST, TenantRow, list_tenants
from ..utils.translation import gettext as _
from .common.base import may_see_payloads
from .common.links import admin_url
from .common.lists import ListPage
from .common.pagers import Paged, Pager
from .common.timeouts import cached_with_timeout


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
