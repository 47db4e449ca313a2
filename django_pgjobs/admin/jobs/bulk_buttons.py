"""The bulk action buttons of the job list, which lead to confirmation pages."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from django.http import HttpRequest
from django.utils.translation import gettext_lazy as _

from ...states import FINAL, JobStatus
from ..common.links import admin_url, is_on_site
from ..confirmations.bulk import (
    CANCEL,
    MOVE,
    PURGE_FINISHED,
    PURGE_UNFINISHED,
    REDRIVE,
    RESCHEDULE,
    BulkConfirmation,
)
from .filters import JobFilter
from .lists import BY_STATUS, State, Suspension

#: Keyed by name, because the hash of a confirmation's lazy label depends on the language.
_LABELS: Final = {
    "cancel": (_("Cancel selected…"), _("Cancel all %(count)s…")),
    "redrive": (_("Redrive selected…"), _("Redrive all %(count)s…")),
    "reschedule": (_("Reschedule selected…"), _("Reschedule all %(count)s…")),
    "move": (_("Move selected…"), _("Move all %(count)s…")),
    "purge": (_("Delete selected…"), _("Delete all %(count)s…")),
}


@dataclass(frozen=True, slots=True)
class BulkButtons:
    """The two buttons of a bulk action: for the selected jobs, and for all matching jobs.

    ``address_of_all`` is None if the confirmation page cannot express the list's filter.
    """

    label: str
    address: str
    label_of_all: str
    address_of_all: str | None
    is_primary: bool


def bulk_buttons_for(
    request: HttpRequest, status: State, wanted: JobFilter, count: str | None, offers_all: bool
) -> Iterator[BulkButtons]:
    """Yield the bulk actions that the user may take on jobs in a status, most likely first.

    ``count`` is the formatted number of matching jobs, or None if they were not counted.
    """
    values, stored = wanted.values(), str(BY_STATUS[status].status)
    model = "completedjob" if status in FINAL else "activejob"
    for action in _actions_for(status):
        if action.is_allowed(request) and is_on_site(request, model):
            label, label_of_all = _LABELS[action.name]
            yield BulkButtons(
                str(label),
                admin_url(request, model, action.name),
                label_of_all % {"count": count or ""},
                None
                if values is None or not offers_all
                else admin_url(request, model, action.name, status=stored, **values),
                is_primary=action is REDRIVE,
            )


def _actions_for(status: State) -> tuple[BulkConfirmation, ...]:
    if status == JobStatus.COMPLETED:
        return ()
    if status in FINAL:
        return REDRIVE, PURGE_FINISHED
    if status == JobStatus.RUNNING:
        return (CANCEL,)
    if status == Suspension.WAITING:
        return CANCEL, MOVE, PURGE_UNFINISHED
    return CANCEL, RESCHEDULE, MOVE, PURGE_UNFINISHED
