"""Bulk actions of the lists of jobs: buttons that lead to confirmation pages."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from django.http import HttpRequest
from django.utils.translation import gettext_lazy as _

from ...administration.actors import may
from ...states import FINAL, JobStatus
from ..common.links import address_of
from ..confirmations.bulk import CANCEL, PURGE_FINISHED, PURGE_UNFINISHED, REDRIVE, RESCHEDULE
from .filters import JobFilter

#: By name: a title in the language of the user would give another hash.
_LABELS: Final = {
    "cancel": (_("Cancel the selected…"), _("Cancel all %(count)s…")),
    "redrive": (_("Redrive the selected…"), _("Redrive all %(count)s…")),
    "reschedule": (_("Reschedule the selected…"), _("Reschedule all %(count)s…")),
    "purge": (_("Delete the selected…"), _("Delete all %(count)s…")),
}

_OF_RUNNING: Final = (CANCEL,)
_OF_WAITING: Final = (CANCEL, RESCHEDULE, PURGE_UNFINISHED)
_OF_UNSUCCESSFUL: Final = (REDRIVE, PURGE_FINISHED)


@dataclass(frozen=True, slots=True)
class Bulk:
    """Button for a bulk action, on the chosen jobs or on all that match.

    Attributes:
        label: of the button for the chosen ones.
        address: of the page that asks. It takes the ``id`` of each.
        label_of_all: of the button for all that match.
        address_of_all: with the filter; None where that page has none that says the same.
    """

    label: Any
    address: str
    label_of_all: str
    address_of_all: str | None


def bulk_of(
    request: HttpRequest, status: JobStatus, wanted: JobFilter, count: str | None
) -> Iterator[Bulk]:
    """Yield the acts that the user may do to jobs of a state, the most likely one first.

    Args:
        request: of the user.
        status: of the list.
        wanted: its filter.
        count: of all that match; None where they were not counted.
    """
    values = wanted.values()
    model = "completedjob" if status in FINAL else "activejob"
    for act in _acts_on(status):
        if may(request.user, act.permission):
            label, label_of_all = _LABELS[act.name]
            yield Bulk(
                label,
                address_of(request, model, act.name),
                label_of_all % {"count": count or ""},
                None
                if values is None
                else address_of(request, model, act.name, status=status.value, **values),
            )


def _acts_on(status: JobStatus) -> Any:
    if status == JobStatus.COMPLETED:
        return ()
    if status in FINAL:
        return _OF_UNSUCCESSFUL
    return _OF_RUNNING if status == JobStatus.RUNNING else _OF_WAITING
