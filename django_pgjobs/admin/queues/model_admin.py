"""Admin of queues: pause, resume, target, and aging of priorities."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, ClassVar

from django import forms
from django.contrib import admin
from django.contrib.admin.utils import unquote
from django.http import HttpRequest, HttpResponse
from django.utils.functional import lazy
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration import operations
from ...administration.actors import shown
from ...administration.targets import LONGEST, SHORTEST
from ...models import QueueConfig
from ...observability.durations import duration
from ...store.monitoring.queues import TARGET
from ..common.base import ConfigAdmin, LinkedAdmin
from ..common.columns import NOTHING, moment
from ..common.duration_field import ShortDurationField
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin, for_each
from .detail_page import show_queue
from .pauses import pause_directly, show_pause, show_resume


class QueueForm(forms.ModelForm):  # type: ignore[type-arg]
    """The target of a queue, and how fast its priorities age."""

    class Meta:
        model = QueueConfig
        fields = ("target", "priority_aging")
        field_classes: ClassVar[Any] = {
            "target": ShortDurationField,
            "priority_aging": ShortDurationField,
        }
        labels: ClassVar[Any] = {"target": gettext_lazy("Target: a job starts within")}
        help_texts: ClassVar[Any] = {"target": ""}
        widgets: ClassVar[Any] = {
            "target": forms.TextInput({"placeholder": lazy(duration, str)(TARGET)}),
            "priority_aging": forms.TextInput({"placeholder": gettext_lazy("strict order")}),
        }

    def clean_target(self) -> timedelta | None:
        return self._checked("target")

    def clean_priority_aging(self) -> timedelta | None:
        return self._checked("priority_aging")

    def _checked(self, name: str) -> timedelta | None:
        time: timedelta | None = self.cleaned_data[name]
        if time is not None and not SHORTEST <= time <= LONGEST:
            raise forms.ValidationError(
                _("Between one millisecond and a thousand years, or empty.")
            )
        return time


@admin.register(QueueConfig)
class QueueConfigAdmin(DirectActionAdmin, ConfigAdmin, LinkedAdmin):
    """Queues with a row: those that somebody has paused or changed. Any other simply runs."""

    form = QueueForm
    list_display = (
        "queue_name",
        "state",
        "paused_since",
        "pauser",
        "pause_reason",
        "resumes",
        "target_text",
        "aging_text",
    )
    ordering = ("queue_name",)
    sortable_by = ()
    change_list_template = "pgjobs/queues.html"
    pages = (
        ("pause", gettext_lazy("Pause a queue"), operations.PAUSE_QUEUE, show_pause),
        ("resume", None, operations.PAUSE_QUEUE, show_resume),
    )
    direct_actions: ClassVar[Any] = {
        "pause_queues": DirectAction(operations.PAUSE_QUEUE, for_each(operations.pause)),
        "resume_queues": DirectAction(operations.PAUSE_QUEUE, for_each(operations.resume)),
    }

    @admin.display(description=gettext_lazy("state"))
    def state(self, queue: QueueConfig) -> str:
        """Return it in words: the icon of a boolean would show a green tick for a paused queue."""
        return _("paused") if queue.paused else _("active")

    paused_since = moment("paused_at", gettext_lazy("paused at"))
    resumes = moment("paused_until", gettext_lazy("paused until"))

    @admin.display(description=gettext_lazy("paused by"))
    def pauser(self, queue: QueueConfig) -> str:
        """Return who has paused it, in the language of the reader."""
        return shown(queue.paused_by) or NOTHING

    @admin.display(description=gettext_lazy("target"))
    def target_text(self, queue: QueueConfig) -> str:
        """Return how long a job may be pending."""
        return duration(queue.target or TARGET)

    @admin.display(description=gettext_lazy("priority aging"))
    def aging_text(self, queue: QueueConfig) -> str:
        """Return the time that counts as much as the next higher priority."""
        return duration(queue.priority_aging) if queue.priority_aging else NOTHING

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return False

    def add_view(
        self, request: HttpRequest, form_url: str = "", extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        """Pause the posted ``queue_name`` without a confirmation, or show the pause page."""
        if "queue_name" in request.POST:
            return pause_directly(self, request)
        return show_pause(self, request)

    def changeform_view(
        self,
        request: HttpRequest,
        object_id: str | None = None,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show a queue, whether or not it has a row."""
        return show_queue(self, request, unquote(object_id or ""))
