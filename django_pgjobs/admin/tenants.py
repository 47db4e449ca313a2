"""The tenants page: wait times, shares of the workers, caps and weights."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

from django import forms
from django.contrib import admin
from django.db import connections
from django.http import HttpRequest, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ..administration.tenants import tenants_of
from ..conf import get_settings
from ..models import TenantConfig
from ..observability.durations import age_of
from ..observability.tenants import PENDING_AT_MOST, TENANTS_AT_MOST, read_tenants
from ..store.monitoring.lists import TenantRow
from ..store.shards.ids import list_held_tenants
from .common.base import BIGINT, ConfigAdmin
from .common.links import admin_url
from .common.lists import ListPage
from .common.tenant_names import names_of
from .common.timeouts import cached


class TenantForm(forms.ModelForm):  # type: ignore[type-arg]
    """Tenant settings, validated against the same ranges as the table's constraints."""

    max_concurrent_jobs = forms.IntegerField(
        label=gettext_lazy("Max concurrent jobs"),
        help_text=gettext_lazy("Leave empty for no cap."),
        required=False,
        min_value=0,
        max_value=2**31 - 1,
    )
    max_enqueue_per_minute = forms.IntegerField(
        label=gettext_lazy("Max enqueues per minute"),
        help_text=gettext_lazy("Leave empty for no limit. Only enforced if quotas are enabled."),
        required=False,
        min_value=0,
        max_value=2**31 - 1,
    )
    quota_weight = forms.IntegerField(
        label=gettext_lazy("Quota weight"),
        help_text=gettext_lazy("The tenant's relative share of the workers, from 1 to 1000."),
        initial=10,
        min_value=1,
        max_value=1000,
    )
    priority_boost = forms.IntegerField(
        label=gettext_lazy("Priority boost"),
        help_text=gettext_lazy("From -10 to 10. Each step doubles or halves the tenant's share."),
        initial=0,
        min_value=-10,
        max_value=10,
    )

    class Meta:
        model = TenantConfig
        fields: ClassVar[Any] = "__all__"


class FindForm(forms.Form):
    """The form that looks up a tenant's settings by id."""

    tenant = forms.IntegerField(min_value=BIGINT.start, max_value=BIGINT.stop - 1)


@dataclass(frozen=True, slots=True)
class TenantLine:
    """One row of the tenants table.

    Attributes:
        row: The tenant's statistics.
        name: The project's name for the tenant, or empty.
        reason: Why the tenant's jobs are waiting, if known.
        is_late: The oldest pending job has waited longer than its queue's target.
        settings: The URL of the form that changes or adds the tenant's settings.
    """

    row: TenantRow
    name: str
    reason: str
    is_late: bool
    settings: str


@admin.register(TenantConfig)
class TenantConfigAdmin(ConfigAdmin, ListPage):
    """Tenants that have jobs, and those with settings of their own."""

    form = TenantForm
    list_template = "pgjobs/tenants.html"
    ordering = ("tenant_id",)

    def get_readonly_fields(self, request: HttpRequest, obj: Any = None) -> Any:
        """Lock the key of an existing row: changing it would insert a second row."""
        return ("tenant_id",) if obj else ()

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return super().has_change_permission(request, obj) and not _is_held(obj)

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return super().has_delete_permission(request, obj) and not _is_held(obj)

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> Any:
        """Show the tenants, or redirect to the settings of the one in ``?tenant=``."""
        wanted = FindForm(request.GET)
        if "tenant" in request.GET and wanted.is_valid():
            tenant_id = wanted.cleaned_data["tenant"]
            has_settings = self.get_queryset(request).filter(pk=tenant_id).exists()
            return HttpResponseRedirect(_settings_of(request, tenant_id, has_settings))
        return super().changelist_view(request, extra_context)

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the tenants that have jobs, and the settings of some that don't."""
        tenants = tenants_of(request.user)
        rows = cached(request, lambda: _read_tenants(tenants), "tenants", tenants)
        busy = [row.tenant_id for row in rows or ()]
        others = self.get_queryset(request).exclude(pk__in=busy).order_by("pk")[:TENANTS_AT_MOST]
        names = names_of([*busy, *(row.pk for row in others)])
        return {
            "heading": _("Tenants with jobs"),
            "tenants": None if rows is None else [_line_of(request, row, names) for row in rows],
            "count": rows[0].tenants if rows else 0,
            "others": [(row, names.get(row.pk)) for row in others],
            "may_change": self.has_change_permission(request),
            "may_add": self.has_add_permission(request),
            "counted": PENDING_AT_MOST,
        }


def _is_held(row: TenantConfig | None) -> bool:
    """Return whether the tenant is being moved, when only its cap keeps its jobs from running."""
    settings = get_settings()
    if row is None or not settings.shards:
        return False
    return row.pk in list_held_tenants(connections[settings.database])


def _read_tenants(tenants: frozenset[int] | None) -> list[TenantRow]:
    settings = get_settings()
    return read_tenants(connections[settings.database], settings, tenants)


def _line_of(request: HttpRequest, row: TenantRow, names: dict[int, str]) -> TenantLine:
    is_late = age_of(row.oldest_at) > row.target
    return TenantLine(
        row,
        names.get(row.tenant_id, ""),
        _reason_of(row),
        is_late,
        _settings_of(request, row.tenant_id, row.has_settings),
    )


def _reason_of(row: TenantRow) -> str:
    """Return why a tenant's jobs are waiting, if known."""
    if row.oldest_at is None:
        return ""
    reasons = [_("queue %(queue)s is paused") % {"queue": row.queue_name}] if row.is_paused else []
    if row.max_concurrent_jobs is not None and row.running >= row.max_concurrent_jobs:
        reasons.append(_("concurrency cap reached"))
    return "; ".join(reasons)


def _settings_of(request: HttpRequest, tenant_id: int, has_settings: bool) -> str:
    if has_settings:
        return admin_url(request, "tenantconfig", "change", tenant_id)
    return admin_url(request, "tenantconfig", "add", tenant_id=str(tenant_id))
