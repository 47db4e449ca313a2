"""The limit admin. Its pages are in ``limit_pages``."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin
from django.http import HttpRequest, HttpResponse

from ...exceptions import ShardUnavailable
from ...models import Limit
from ...shards import on_shard
from ...utils.translation import gettext_lazy
from ..common.base import ConfigAdmin, ListPage, reason_field
from ..common.edits import ChangeFormMixin
from ..common.fields import count_field
from ..common.shards import report_outage
from ..lazy import views

_HELP: Final = gettext_lazy("Leave empty to use the value in the code. 0 blocks all jobs.")


def resume_field() -> forms.BooleanField:
    """Return the checkbox that ends a pause, and the wait after ``LimitExhausted``."""
    return forms.BooleanField(
        label=gettext_lazy("Resume now"),
        help_text=gettext_lazy(
            "Remove a 0 above, and end the wait if a job has reported the limit as exhausted."
        ),
        required=False,
    )


def pause_removals(form: ChangeFormMixin, names: Iterable[str]) -> dict[str, None]:
    """Return the changes that "Resume now" makes: ``{name: None}`` removes that field's override.

    Only a 0 that the form was shown with is removed. One that anyone has entered since stays.
    """
    if not form.cleaned_data.get("resume"):
        return {}
    zeros = [name for name in names if form.cleaned_data.get(name) == 0]
    entered = {*form.changed_data, *form.changed_by_others}
    return dict.fromkeys(name for name in zeros if name not in entered)


class LimitForm(forms.ModelForm):  # type: ignore[type-arg]
    """Overrides the values that the code declares for a limit."""

    at_a_time_override = count_field(gettext_lazy("Concurrency override"), _HELP)
    per_period_override = count_field(gettext_lazy("Per-period override"), _HELP)
    resume = resume_field()
    reason = reason_field(required=False)

    class Meta:
        model = Limit
        fields = ("at_a_time_override", "per_period_override")


@admin.register(Limit)
class LimitAdmin(ConfigAdmin, ListPage):
    """The limits that jobs declare. A change applies to jobs that start after it."""

    form = LimitForm
    is_on_all_shards = True
    list_template = "pgjobs/limits.html"
    change_form_template = "pgjobs/limit.html"
    pages: ClassVar[Any] = {
        "override": lambda: views.limit_overrides.override_view,
        "resume": lambda: views.limit_overrides.RESUME.view,
    }
    fields: ClassVar[Any] = (
        "name",
        "at_a_time",
        "at_a_time_override",
        "per_period",
        "per_period_override",
        "period",
    )
    readonly_fields = ("name", "at_a_time", "per_period", "period")

    def read(self, request: HttpRequest) -> dict[str, Any]:
        return views.limit_pages.read_gates(self, request)

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Show the limit's usage above its form."""
        context |= views.limit_pages.read_usage(request, context["original"].name)
        return super().render_change_form(request, context, *args, **kwargs)

    def get_fields(self, request: HttpRequest, obj: Any = None) -> Any:
        may_change = self.has_change_permission(request)
        return (*self.fields, "resume", "reason") if may_change else self.fields

    def save_model(self, request: HttpRequest, obj: Any, form: Any, change: bool) -> None:
        """Override the limit on all shards."""
        values = self.values_for_all_shards(form)
        values |= pause_removals(form, views.limits.COLUMNS.values())
        numbers = {
            option: values[name] for option, name in views.limits.COLUMNS.items() if name in values
        }
        reason = form.cleaned_data.get("reason", "")
        resume = values.get("resume", False)
        try:
            with on_shard(None):
                views.limits.override_limit(request.user, obj.pk, reason, resume=resume, **numbers)
        except ShardUnavailable as error:
            # If it left this method, Django would roll back the change on the page's shard.
            report_outage(request, error)
        if resume:
            views.limit_overrides.warn_if_paused(self, request, obj, key="")

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return False
