"""The quota admin: limits on how many jobs producers may enqueue and have pending."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin, messages
from django.http import HttpRequest, HttpResponse

from ..conf import get_settings
from ..definitions.definition import queue_problems
from ..models import Quota
from ..operations.tenant_names import replace_hashed_ids
from ..utils.translation import gettext as _
from .common.base import ConfigAdmin
from .lazy import views

_NUMBERS: Final = ("max_enqueue_per_minute", "max_backlog", "max_pending_jobs")

#: The attribute in which each quota on the list page keeps its label.
_LABEL: Final = "_pgjobs_label"


class QuotaForm(forms.ModelForm):  # type: ignore[type-arg]
    """Validates a quota against the table's constraints."""

    class Meta:
        model = Quota
        fields: ClassVar[Any] = ("tenant_id", "queue_name", "below_priority", *_NUMBERS)
        widgets: ClassVar[Any] = {"queue_name": forms.TextInput}

    def clean_queue_name(self) -> str:
        name: str = self.cleaned_data["queue_name"]
        if name and (problems := queue_problems(name)):
            raise forms.ValidationError(problems[0])
        return name

    def clean(self) -> Any:
        """Require at least one maximum, and reject negative ones."""
        values = super().clean() or {}
        numbers = {name: values.get(name) for name in _NUMBERS}
        for name, number in numbers.items():
            if number is not None and number < 0:
                self.add_error(name, _("Enter 0 or a positive number."))
        if not self.errors and set(numbers.values()) == {None}:
            raise forms.ValidationError(_("Enter at least one of the three maximums."))
        return values


@admin.register(Quota)
class QuotaAdmin(ConfigAdmin):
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

    @admin.display(description=Quota._meta.verbose_name)
    def subject(self, quota: Quota) -> str:
        """Return what the quota applies to."""
        return str(getattr(quota, _LABEL, quota))

    def get_list_display(self, request: HttpRequest) -> Any:
        """Show ``subject`` in place of ``__str__``."""
        # ``list_display`` itself keeps ``__str__``, because subclasses may refer to it.
        return _with_subject(super().get_list_display(request))

    def get_list_display_links(self, request: HttpRequest, list_display: Any) -> Any:
        links = super().get_list_display_links(request, list_display)
        return links and _with_subject(links)

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        """Label the tenants of the page's rows, with one query for all of them."""
        changelist = super().get_changelist_instance(request)
        names = views.tenancy.visible_tenant_labels(request, map(str, changelist.result_list))
        for quota in changelist.result_list:
            setattr(quota, _LABEL, replace_hashed_ids(str(quota), names))
        return changelist

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Show the tenant's name or key in the title."""
        if quota := context.get("original"):
            context["subtitle"] = views.tenancy.label_tenants(request, str(quota))
        return super().render_change_form(request, context, *args, **kwargs)

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list, with a warning if quotas are turned off."""
        if not get_settings().quotas:
            text = _('Quotas are not enforced because PGJOBS["QUOTAS"] is off.')
            self.message_user(request, text, messages.WARNING)
        return super().changelist_view(request, extra_context)


def _with_subject(columns: Iterable[Any]) -> list[Any]:
    return ["subject" if column == "__str__" else column for column in columns]
