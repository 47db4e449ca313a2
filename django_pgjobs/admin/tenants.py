"""The tenant admin: pauses, caps and weights."""

from __future__ import annotations

from copy import copy
from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin, messages
from django.contrib.admin.utils import unquote
from django.db import transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect

from ..conf import get_settings
from ..models import TenantConfig
from ..operations.access.tenants import may_access_tenant
from ..operations.tenant_names import find_tenant_id
from ..utils.translation import gettext as _
from ..utils.translation import gettext_lazy
from .common.base import ConfigAdmin, ListPage, reason_field
from .common.fields import IntegerField, count_field
from .lazy import views

_HAS_SETTINGS: Final = gettext_lazy(
    "This tenant has settings, perhaps since you opened the form. Nothing was saved. Change them "
    "from its page."
)


class TenantForm(forms.ModelForm):  # type: ignore[type-arg]
    """Tenant settings, validated against the same ranges as the table's constraints."""

    max_concurrent_jobs = count_field(
        label=gettext_lazy("Max concurrent jobs"),
        help_text=gettext_lazy("Leave empty for no cap. 0 pauses the tenant."),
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
        error_messages: ClassVar[Any] = {"tenant_id": {"unique": _HAS_SETTINGS}}

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        if self.instance.is_paused and "max_concurrent_jobs" in self.fields:
            self.initial["max_concurrent_jobs"] = self.instance.cap
            help_text = _("The tenant is paused. This cap applies once it is resumed.")
            self.fields["max_concurrent_jobs"].help_text = help_text


class TenantSettingsAdmin(ConfigAdmin):
    """An admin for rows that are named after their tenant."""

    def with_tenant_name(self, request: HttpRequest, row: Any) -> Any:
        """Return a row whose ``str()`` has its tenant's name."""
        views.tenancy.name_tenants(request, [row])
        return row

    def response_add(self, request: HttpRequest, obj: Any, *args: Any, **kwargs: Any) -> Any:
        return super().response_add(request, self.with_tenant_name(request, obj), *args, **kwargs)

    def response_change(self, request: HttpRequest, obj: Any) -> HttpResponse:
        return super().response_change(request, self.with_tenant_name(request, obj))


@admin.register(TenantConfig)
class TenantConfigAdmin(TenantSettingsAdmin, ListPage):
    """Tenants that have jobs, and those with settings of their own."""

    form = TenantForm
    list_template = "pgjobs/tenants.html"
    pages: ClassVar[Any] = {
        "tenant": lambda: views.tenant_detail.show_tenant,
        "pause": lambda: views.tenant_actions.PAUSE.view,
        "resume": lambda: views.tenant_actions.RESUME.view,
        "offboard": lambda: views.tenant_actions.OFFBOARD.view,
        "erase": lambda: views.tenant_actions.ERASE.view,
        "cap": lambda: views.tenant_actions.CAP.view,
        "uncap": lambda: views.tenant_actions.UNCAP.view,
    }
    ordering = ("tenant_id",)
    actions = None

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
        row = context.get("original")
        tenant = row.pk if row else find_tenant_id(request.GET.get("tenant_id", ""))
        if tenant is not None and may_access_tenant(request.user, tenant):
            context["subtitle"] = views.tenant_detail.tenant_title(request, tenant)
        return super().render_change_form(request, context, *args, **kwargs)

    def get_changeform_initial_data(self, request: HttpRequest) -> dict[str, Any]:
        """Start with the weight that the tenant has without settings."""
        weight = {"quota_weight": get_settings().default_quota_weight}
        return weight | super().get_changeform_initial_data(request)

    def written_fields(self, form: forms.ModelForm[Any]) -> list[str]:
        """Store a paused tenant's new cap for after the pause, so that the pause stays."""
        row = form.instance
        values = {name: getattr(row, name) for name in super().written_fields(form)}
        stored = TenantConfig.objects.select_for_update().get(pk=row.pk)
        columns = stored.columns_for(values)
        for name, value in columns.items():
            setattr(row, name, value)
        return list(columns)

    def save_model(
        self, request: HttpRequest, obj: Any, form: forms.ModelForm[Any], change: bool
    ) -> None:
        """Say so if the tenant is paused, which its form doesn't change."""
        with transaction.atomic(using=get_settings().database):
            super().save_model(request, obj, form, change)
        obj.refresh_from_db()
        if obj.is_paused:
            text = views.tenant_actions.describe_cap(self.with_tenant_name(request, copy(obj)), 0)
            self.message_user(request, text, messages.WARNING)

    def delete_view(self, request: HttpRequest, object_id: str, extra_context: Any = None) -> Any:
        """Call it a deletion of settings, and refuse it if that would end a pause."""
        with self.lock_if_posted(request, unquote(object_id)):
            row = self.get_object(request, unquote(object_id))
            if row and row.is_paused and self.has_delete_permission(request, row):
                text = _("This tenant's settings hold its pause. To delete them, resume it first.")
                self.message_user(request, text, messages.ERROR)
                return HttpResponseRedirect(views.tabs.tenant_url(request, row.pk))
            name = row and self.with_tenant_name(request, copy(row))
            context = {"object_name": _("settings of tenant"), "object": name, "model_count": ()}
            context["deleted_objects"] = [_("Its cap, enqueue limit and share of the workers.")]
            return super().delete_view(request, object_id, context | (extra_context or {}))

    def response_delete(self, request: HttpRequest, obj_display: str, obj_id: Any) -> HttpResponse:
        self.message_user(request, _("The tenant's settings were deleted."), messages.SUCCESS)
        return HttpResponseRedirect(views.tabs.tenant_url(request, int(obj_id)))

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        is_permitted = super().has_change_permission(request, obj)
        return is_permitted and not views.tenancy.is_being_moved(obj)

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        is_permitted = super().has_delete_permission(request, obj)
        return is_permitted and not views.tenancy.is_being_moved(obj)

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show or search the tenants."""
        if "q" in request.GET and request.method != "POST":
            return views.tenant_pages.show_matches(self, request)
        return super().changelist_view(request, extra_context)

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.tenant_pages.read_list(self, request)
