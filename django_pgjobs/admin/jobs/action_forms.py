"""The forms of the actions that reschedule one job and change its priority."""

from __future__ import annotations

from django import forms

from ...definitions.definition import PRIORITIES
from ...utils.translation import gettext_lazy
from ..common.base import reason_field
from ..common.edits import ChangeFormMixin
from ..common.fields import IntegerField


class TimeForm(forms.Form):
    """Asks for a job's new start time."""

    at = forms.DateTimeField(
        label=gettext_lazy("Earliest start"),
        widget=forms.DateTimeInput(attrs={"type": "datetime-local"}),
    )
    reason = reason_field(required=False)


class PriorityForm(ChangeFormMixin, forms.Form):
    """Asks for a job's new priority."""

    priority = IntegerField(
        label=gettext_lazy("Priority"),
        min_value=PRIORITIES.start,
        max_value=PRIORITIES.stop - 1,
        help_text=gettext_lazy("Jobs with a higher priority run first."),
    )
    reason = reason_field(required=False)
