"""The quota admin: limits on how many jobs producers may enqueue and have pending."""

from __future__ import annotations

from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin, messages
from django.http import HttpRequest
from django.utils.translation import gettext as _

from ..conf import get_settings
from ..definitions.definition import queue_problems
from ..models import Quota
from .common.base import ConfigAdmin

_NUMBERS: Final = ("max_enqueue_per_minute", "max_backlog", "max_pending_jobs")


class QuotaForm(forms.ModelForm):  # type: ignore[type-arg]
    """Validates a quota against the table's constraints."""

    class Meta:
        model = Quota
        fields: ClassVar[Any] = ("tenant_id", "queue_name", "below_priority", *_NUMBERS)
        widgets: ClassVar[Any] = {"queue_name": forms.TextInput}

    def clean_queue_name(self) -> str:
        name: str = self.cleaned_data["queue_name"]
        for problem in queue_problems(name) if name else []:
            raise forms.ValidationError(problem)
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

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list, with a warning if quotas are turned off."""
        if not get_settings().quotas:
            text = _('Quotas are not enforced because PGJOBS["QUOTAS"] is off.')
            self.message_user(request, text, messages.WARNING)
        return super().changelist_view(request, extra_context)
