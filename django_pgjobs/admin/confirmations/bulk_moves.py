"""The confirmation page for moving jobs to another queue or job name."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from ...administration.enqueue_notes import warn_of_queue
from ...administration.filters import UnfinishedFilter
from ...administration.operations.moves import check_destination
from ...conf import get_settings
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...models import AuditEntry
from ...observability.database.findings import grouped
from ..common.base import LinkedAdmin
from ..jobs.filters import suggested_queues
from . import bulk_texts as texts
from .bulk import BulkConfirmation, Selection
from .bulk_forms import BulkForm


def _job_choices() -> list[tuple[str, Any]]:
    names = sorted(one.name for one in registry if not one.is_foreign)
    return [("", _("unchanged")), *zip(names, names, strict=True)]


class MoveForm(BulkForm):
    """Also asks for the new queue and the new job name."""

    to_queue = forms.CharField(
        label=gettext_lazy("New queue"),
        required=False,
        widget=forms.TextInput({"list": "pg-queues", "placeholder": gettext_lazy("unchanged")}),
    )
    to_job = forms.ChoiceField(
        label=gettext_lazy("New job name"), required=False, choices=_job_choices
    )

    def clean(self) -> None:
        options = self._options()
        if not (options or self.errors.keys() - {"reason"}):
            raise forms.ValidationError(_("Choose a new queue, a new job name, or both."))
        if "queue" in options:
            try:
                check_destination(options["queue"], None)
            except OperationError as error:
                self.add_error("to_queue", str(error))

    def arguments(self) -> dict[str, Any]:
        return super().arguments() | {"options": self._options()}

    def _options(self) -> dict[str, str]:
        given = {name: self.cleaned_data.get(f"to_{name}") for name in ("queue", "job")}
        return {name: value for name, value in given.items() if value}


class _Move(BulkConfirmation):
    def describe(
        self, page: LinkedAdmin, request: HttpRequest, selection: Selection
    ) -> dict[str, Any]:
        queues = suggested_queues(request.user)
        return super().describe(page, request, selection) | {"queues": queues}

    def report(self, request: HttpRequest, action_id: int, form: forms.Form) -> None:
        """Say why jobs of the first batch were refused, and if no worker would run the others."""
        refused: Counter[str] = Counter()
        # The bound lets the primary key find them.
        for entry in AuditEntry.objects.filter(pk__gt=action_id, part_of=action_id):
            refused.update(entry.details.get("refused", {}))
        for reason, jobs in refused.items():
            text = ngettext("%(count)s job was not moved.", "%(count)s jobs were not moved.", jobs)
            messages.warning(request, text % {"count": grouped(jobs)} + " " + _(reason))
        queue = form.cleaned_data["to_queue"]
        for text in warn_of_queue(queue, get_settings().database) if queue else ():
            messages.warning(request, text)


MOVE: Final = _Move(
    name="move",
    label=gettext_lazy("Move jobs"),
    filter=UnfinishedFilter,
    explain=texts.explain_move,
    form=MoveForm,
)
