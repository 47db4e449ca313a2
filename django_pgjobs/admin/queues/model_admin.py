"""The queue admin: pausing and resuming, target wait times, and priority aging."""

from __future__ import annotations

from typing import Any, ClassVar

from django import forms
from django.contrib import admin
from django.contrib.admin.utils import unquote
from django.http import HttpRequest, HttpResponse
from django.utils.functional import lazy

from ...conf import get_shards
from ...exceptions import ShardUnavailable
from ...models import QueueConfig
from ...monitoring.durations import duration
from ...shards import ask_each, on_shard
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ConfigAdmin, ListPage
from ..common.edits import ChangeFormMixin, lock_row
from ..common.fields import ShortDurationField
from ..common.shards import report_outage
from ..confirmations.direct_actions import DirectAction, DirectActionAdmin, for_each
from ..lazy import views


class QueueForm(ChangeFormMixin, forms.ModelForm):  # type: ignore[type-arg]
    """A queue's target wait time and priority aging."""

    class Meta:
        model = QueueConfig
        fields = ("target", "priority_aging")
        field_classes: ClassVar[Any] = {
            "target": ShortDurationField,
            "priority_aging": ShortDurationField,
        }
        labels: ClassVar[Any] = {"target": gettext_lazy("Target wait time")}
        help_texts: ClassVar[Any] = {"target": ""}
        widgets: ClassVar[Any] = {
            "target": forms.TextInput(
                {
                    "placeholder": lazy(
                        lambda: duration(views.queue_statistics.DEFAULT_TARGET_WAIT), str
                    )()
                }
            ),
            "priority_aging": forms.TextInput({"placeholder": gettext_lazy("strict order")}),
        }

    def clean(self) -> None:
        for name in QueueForm.Meta.fields:
            time = self.cleaned_data.get(name)
            if time is not None and not views.queues.SHORTEST <= time <= views.queues.LONGEST:
                text = _(
                    "Enter a duration from 1 millisecond to 1,000 years, or leave this empty."
                )
                self.add_error(name, text)


@admin.register(QueueConfig)
class QueueConfigAdmin(DirectActionAdmin, ConfigAdmin, ListPage):
    """Lists all queues. Only those that have been paused or configured have a row."""

    form = QueueForm
    is_on_all_shards = True
    list_template = "pgjobs/queues.html"
    pages: ClassVar[Any] = {
        "pause": lambda: views.queue_pauses.PAUSE.view,
        "change-pause": lambda: views.queue_pauses.CHANGE_PAUSE.view,
        "resume": lambda: views.queue_pauses.RESUME.view,
    }

    @property
    def direct_actions(self) -> dict[str, DirectAction]:
        actions = views.actions
        return {
            "pause_queues": DirectAction(actions.PAUSE_QUEUE, for_each(actions.pause)),
            "resume_queues": DirectAction(actions.PAUSE_QUEUE, for_each(actions.resume)),
        }

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.queue_list.read_list(self, request)

    def save_model(self, request: HttpRequest, obj: Any, form: Any, change: bool) -> None:
        """Configure the queue on all shards."""
        values = self.values_for_all_shards(form)
        with on_shard(None):
            views.queues.configure_queue(request.user, obj.pk, "change queue", "", **values)

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        """Forbid deleting a paused queue's row, which would resume it."""
        return super().has_delete_permission(request, obj) and not (obj and obj.paused)

    def delete_model(self, request: HttpRequest, obj: Any) -> None:
        """Delete the queue's settings on all shards, except where it is paused."""
        delete_row = super().delete_model

        def delete() -> None:
            with lock_row(QueueConfig, obj.pk):
                if row := QueueConfig.objects.filter(pk=obj.pk, paused=False).first():
                    delete_row(request, row)

        try:
            ask_each(delete, get_shards())
        except ShardUnavailable as error:
            # If it left this method, Django would roll back the change on the page's shard.
            report_outage(request, error)

    def add_view(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        """Pause the posted ``queue_name`` without a confirmation, or show the pause page."""
        if "queue_name" in request.POST:
            return views.queue_pauses.pause_directly(self, request)
        return views.queue_pauses.PAUSE.view(self, request)

    def changeform_view(
        self, request: HttpRequest, object_id: str | None = None, *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Show a queue, whether or not it has a row."""
        name = unquote(object_id or "")
        with self.lock_if_posted(request, name):
            return views.queue_detail.show_queue(self, request, name)
