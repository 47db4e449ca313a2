"""The quota admin: limits on how many jobs producers may enqueue and have pending."""

from __future__ import annotations

from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin, messages
from django.http import HttpRequest, HttpResponse

from ..conf import get_settings
from ..definitions.definition import queue_problems
from ..models import Quota
from ..utils.translation import gettext as _
from .lazy import views
from .tenants import TenantSettingsAdmin

_SCOPE: Final = ("tenant_id", "queue_name", "below_priority")
_NUMBERS: Final = ("max_enqueue_per_minute", "max_backlog", "max_pending_jobs")


class QuotaForm(forms.ModelForm):  # type: ignore[type-arg]
    """Validates a quota against the table's constraints."""

    class Meta:
        model = Quota
        fields: ClassVar[Any] = (*_SCOPE, *_NUMBERS)
        widgets: ClassVar[Any] = {"queue_name": forms.TextInput}

    def clean_queue_name(self) -> str:
        name: str = self.cleaned_data["queue_name"]
        if name and (problems := queue_problems(name)):
            raise forms.ValidationError(problems[0])
        return name

    def clean(self) -> Any:
        """Require at least one maximum, and reject negative ones and a second quota."""
        values = super().clean() or {}
        numbers = {name: values.get(name) for name in _NUMBERS}
        for name, number in numbers.items():
            if number is not None and number < 0:
                self.add_error(name, _("Enter 0 or a positive number."))
        if not self.errors and set(numbers.values()) == {None}:
            raise forms.ValidationError(_("Enter at least one of the three maximums."))
        same = Quota.objects.filter(**{name: values.get(name) for name in _SCOPE})
        is_new = self.instance.pk is None or set(_SCOPE).intersection(self.changed_data)
        if is_new and not self.errors and same.exists():
            raise forms.ValidationError(_("These jobs already have a quota. Change that one."))
        return values


@admin.register(Quota)
class QuotaAdmin(TenantSettingsAdmin):
    """Quotas, with the job counts that the maintenance process last recorded."""

    form = QuotaForm
    change_list_template = "pgjobs/quotas.html"
    list_display = (
        "__str__",
        "below_priority",
        "max_enqueue_per_minute",
        "max_backlog",
        "backlog",
        "max_pending_jobs",
        "pending_jobs",
    )
    ordering = ("tenant_id", "queue_name", "id")

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        """Label the tenants of the page's rows, with one query for all of them."""
        changelist = super().get_changelist_instance(request)
        views.tenancy.name_tenants(request, changelist.result_list)
        return changelist

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Show the tenant's name or key in the title."""
        if quota := context.get("original"):
            context["subtitle"] = str(self.with_tenant_name(request, quota))
        return super().render_change_form(request, context, *args, **kwargs)

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list, with a warning if quotas are turned off."""
        if not get_settings().quotas:
            text = _('Quotas are not enforced because PGJOBS["QUOTAS"] is off.')
            self.message_user(request, text, messages.WARNING)
        return super().changelist_view(request, extra_context)
