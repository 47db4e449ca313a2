"""The tenant admin: caps and weights."""

from __future__ import annotations

from typing import Any, ClassVar

from django import forms
from django.contrib import admin
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect

from ..conf import get_connection, get_settings
from ..models import TenantConfig
from ..observability.tenant_names import find_tenant_id
from ..store.shards.ids import list_held_tenants
from ..translation import gettext_lazy
from .common.base import ConfigAdmin, reason_field
from .common.fields import IntegerField, count_field
from .common.lists import ListPage
from .lazy import views


class TenantForm(forms.ModelForm):  # type: ignore[type-arg]
    """Tenant settings, validated against the same ranges as the table's constraints."""

    max_concurrent_jobs = count_field(
        label=gettext_lazy("Max concurrent jobs"),
        help_text=gettext_lazy("Leave empty for no cap."),
    )
    max_enqueue_per_minute = count_field(
        label=gettext_lazy("Max enqueues per minute"),
        help_text=gettext_lazy("Leave empty for no limit. Only enforced if quotas are enabled."),
    )
    quota_weight = IntegerField(
        label=gettext_lazy("Quota weight"),
        help_text=gettext_lazy("The tenant's relative share of the workers, from 1 to 1000."),
        initial=10,
        min_value=1,
        max_value=1000,
    )
    priority_boost = IntegerField(
        label=gettext_lazy("Priority boost"),
        help_text=gettext_lazy("From -10 to 10. Each step doubles or halves the tenant's share."),
        initial=0,
        min_value=-10,
        max_value=10,
    )
    reason = reason_field(required=False)

    class Meta:
        model = TenantConfig
        fields: ClassVar[Any] = "__all__"


@admin.register(TenantConfig)
class TenantConfigAdmin(ConfigAdmin, ListPage):
    """Tenants that have jobs, and those with settings of their own."""

    form = TenantForm
    list_template = "pgjobs/tenants.html"
    pages: ClassVar[Any] = {
        "tenant": lambda: views.tenant_detail.show_tenant,
        "cap": lambda: views.tenant_caps.CAP.view,
        "uncap": lambda: views.tenant_caps.UNCAP.view,
    }
    ordering = ("tenant_id",)

    def get_readonly_fields(self, request: HttpRequest, obj: Any = None) -> Any:
        """Lock the key of an existing row: changing it would insert a second row."""
        return ("tenant_id",) if obj else ()

    def get_fields(self, request: HttpRequest, obj: Any = None) -> Any:
        """Ask for a reason only if the form can be saved."""
        is_editable = obj is None or self.has_change_permission(request, obj)
        fields = super().get_fields(request, obj)
        return [name for name in fields if is_editable or name != "reason"]

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Show the tenant's name or key as the title."""
        if row := context.get("original"):
            context["subtitle"] = views.tenant_detail.tenant_title(request, row.pk)
        return super().render_change_form(request, context, *args, **kwargs)

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return super().has_change_permission(request, obj) and not is_being_moved(obj)

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return super().has_delete_permission(request, obj) and not is_being_moved(obj)

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> Any:
        """Show or search the tenants, or redirect to the settings of the one in ``?tenant=``."""
        if "q" in request.GET and request.method != "POST":
            return views.tenant_search.show_matches(self, request)
        if (tenant_id := find_tenant_id(request.GET.get("tenant", "").strip())) is not None:
            has_settings = self.get_queryset(request).filter(pk=tenant_id).exists()
            return HttpResponseRedirect(
                views.tenant_pages.settings_url(request, tenant_id, has_settings)
            )
        return super().changelist_view(request, extra_context)

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.tenant_pages.read_list(self, request)


def is_being_moved(row: TenantConfig | None) -> bool:
    """Return whether the tenant is being moved to another shard.

    During a move, only the tenant's cap keeps its jobs from running.
    """
    if row is None or not get_settings().shards:
        return False
    return row.pk in list_held_tenants(get_connection())
