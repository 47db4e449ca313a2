"""The job list's buttons for bulk actions, which cover exactly the jobs that the list has."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from django.http import HttpRequest
from django.utils.http import urlencode

from ...models.steps import JobStep
from ...states import FINAL, JobStatus
from ...utils.translation import gettext_lazy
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
from ..confirmations.bulk_forms import LIST_PARAMETER
from .counts import Count
from .filters import JobListFilter
from .lists import LISTS_BY_STATE, State, WorkflowState

_RETRYING: Final = frozenset({JobStatus.FAILED, WorkflowState.STEP_RETRY})

#: The labels of each bulk action's two buttons: for the selected jobs, and for all matching ones.
#: Keyed by name, because the hash of a confirmation's lazy label depends on the language.
_BULK_BUTTON_LABELS: Final = {
    "cancel": (gettext_lazy("Cancel selected…"), gettext_lazy("Cancel all %(count)s…")),
    "redrive": (gettext_lazy("Retry selected…"), gettext_lazy("Retry all %(count)s…")),
    "reschedule": (
        gettext_lazy("Reschedule selected…"),
        gettext_lazy("Reschedule all %(count)s…"),
    ),
    "retry": (gettext_lazy("Retry selected…"), gettext_lazy("Retry all %(count)s…")),
    "move": (gettext_lazy("Move selected…"), gettext_lazy("Move all %(count)s…")),
    "purge": (gettext_lazy("Delete selected…"), gettext_lazy("Delete all %(count)s…")),
}


@dataclass(frozen=True, slots=True)
class BulkButtons:
    """The two buttons of a bulk action: for the selected jobs, and for all matching jobs.

    Both lead to the action's confirmation page.
    ``address_of_all`` is None if no URL selects exactly the list's jobs.
    """

    label: str
    address: str
    label_of_all: str
    address_of_all: str | None
    is_primary: bool


def offer_bulk_buttons(
    request: HttpRequest,
    state: State,
    job_filter: JobListFilter,
    counts: dict[str, Count],
    all_matches: list[Any] | None,
) -> list[BulkButtons]:
    """Return the bulk actions that the user may take on a tab's jobs, most likely first.

    ``all_matches`` are those jobs, or None if they don't fit on the page.
    """
    model = "completedjob" if state in FINAL else "activejob"
    count = counts.get(state) if all_matches is None else Count(len(all_matches))
    can_match = job_filter.can_match_status(LISTS_BY_STATE[state].status)
    if count == Count(0) or not can_match or not is_on_site(request, model):
        return []
    selection = _select_all(state, job_filter, counts, all_matches)
    way_back = {LIST_PARAMETER: request.GET.urlencode()}
    query = selection and urlencode(selection | way_back, doseq=True)
    buttons = []
    for action in _actions_for(state):
        if action.is_allowed(request):
            is_retry = action is RESCHEDULE and state in _RETRYING
            label, label_of_all = _BULK_BUTTON_LABELS["retry" if is_retry else action.name]
            url = admin_url(request, model, action.name)
            buttons.append(
                BulkButtons(
                    label=str(label),
                    address=url,
                    label_of_all=label_of_all % {"count": count or ""},
                    address_of_all=f"{url}?{query}" if query else None,
                    is_primary=is_retry or action is REDRIVE,
                )
            )
    return buttons


def _select_all(
    state: State,
    job_filter: JobListFilter,
    counts: dict[str, Count],
    all_matches: list[Any] | None,
) -> dict[str, Any] | None:
    """Return the parameters that select a tab's jobs: its filter if possible, or else the ids."""
    job_list = LISTS_BY_STATE[state]
    parameters = job_filter.as_bulk_parameters(job_list.model)
    if parameters is not None and _is_alone_in_status(state, counts):
        return {"status": str(job_list.status)} | parameters
    return {"id": [job.pk for job in all_matches]} if all_matches else None


def _is_alone_in_status(state: State, counts: dict[str, Count]) -> bool:
    """Return whether a filter by status stays within this tab.

    If other tabs share this one's status, they must be empty.
    """
    shares_its_status = bool(LISTS_BY_STATE[state].extra_filter)
    if not shares_its_status:
        return True
    others = {JobStatus.RETRYABLE, *WorkflowState} - {state}
    if all(counts.get(other) == Count(0) for other in others):
        return True
    # Without stored steps there are no workflows, so all jobs with this status are snoozed.
    return state == JobStatus.RETRYABLE and not JobStep.objects.exists()


def _actions_for(state: State) -> tuple[BulkConfirmation, ...]:
    if state == JobStatus.COMPLETED:
        return ()
    if state in FINAL:
        return REDRIVE, PURGE_FINISHED
    if state == JobStatus.RUNNING:
        return (CANCEL,)
    if state == WorkflowState.WAITING:
        return CANCEL, MOVE, PURGE_UNFINISHED
    if state in _RETRYING:
        return RESCHEDULE, CANCEL, MOVE, PURGE_UNFINISHED
    return CANCEL, RESCHEDULE, MOVE, PURGE_UNFINISHED
