"""Tell an operator what cancelling or deleting jobs does to the jobs that wait for them.

The admin and the commands show these sentences before they act. A job that waits for the selected
ones is either cancelled too, or continues as it would after their failure, like a fallback.

A job's *next run* is a job with the same unique key that its handler has enqueued. It is cancelled
along with the job, so it is reported as a dependent.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from django.db.models import QuerySet
from django.utils.formats import number_format

from ..conf import get_connection
from ..models import ActiveJob
from ..states import FINAL, JobStatus
from ..store.gates.chains import list_affected
from ..store.keys.unique_keys import find_next_runs
from ..store.monitoring.server import read_only
from ..utils.translation import gettext as _
from ..utils.translation import gettext_lazy
from .filters import JobFilter, UnsuccessfulFilter, may_have_more, search

#: The search for the selected jobs stops after it has examined, or found, this many.
_EXAMINED: Final = 100_000
_SELECTED: Final = 10_000

#: The most dependents to count, and the most to name in a sentence.
_COUNTED: Final = 1_000
_NAMED: Final = 5

_IF_COMPLETED: Final = gettext_lazy(
    "If a running job still completes, only its cancelled dependents start their fallbacks."
)


def describe_dependents(action: str, wanted: JobFilter, visible: QuerySet[Any]) -> list[str]:
    """Return sentences that say what an action does to dependent jobs on the current shard.

    A job that isn't in ``visible`` is shown only by its id.
    """
    if action not in {"cancel", "purge"} or isinstance(wanted, UnsuccessfulFilter):
        return []
    caveats = []
    with read_only(get_connection()):
        selected, is_complete = _find_selected(wanted)
        if not is_complete:
            caveats.append(_("Not all of the jobs were checked for dependents."))
        rows = visible.filter(pk__in=selected).values_list("pk", "status", "claims")
        # The dependents of a finished job have already reacted, and a purge skips a running one.
        unaffected = (FINAL | {JobStatus.RUNNING}) if action == "purge" else FINAL
        claims_by_id = {pk: claims for pk, status, claims in rows if status not in unaffected}
        # Cancelling a job also cancels its next run. Only a job that was claimed can have one.
        have_run = [pk for pk, claims in claims_by_id.items() if claims and action == "cancel"]
        next_run_ids = find_next_runs(get_connection(), have_run).keys() - claims_by_id.keys()
        # Pairs of a job's id and whether it would be cancelled too.
        affected = list_affected(get_connection(), [*claims_by_id, *next_run_ids], limit=_COUNTED)
        affected += [(pk, True) for pk in next_run_ids]
        # A running job is only asked to stop, so it may still complete.
        has_running = any(status == JobStatus.RUNNING for _pk, status, _claims in rows)
        has_continuing = not all(is_cancelled for _pk, is_cancelled in affected)
        if action == "cancel" and has_running and has_continuing:
            caveats.append(str(_IF_COMPLETED))
        return [*_describe(affected, visible), *caveats]


def list_cancelled_with(unfinished: QuerySet[ActiveJob]) -> list[str]:
    """Name some unfinished jobs, and the dependents that their cancellation would cancel too."""
    ids = list(unfinished.order_by("pk").values_list("pk", flat=True)[:_COUNTED])
    affected = list_affected(get_connection(), ids, limit=_COUNTED) if ids else []
    rest = ["possibly more"] if _COUNTED in {len(ids), len(affected)} else []
    ids += [pk for pk, is_cancelled in affected if is_cancelled]
    jobs = ActiveJob.objects.filter(pk__in=ids).order_by("pk").values_list("pk", "job_name")
    return [f"#{pk} {name}" for pk, name in jobs] + rest


def _find_selected(wanted: JobFilter) -> tuple[list[int], bool]:
    """Return the ids of the matching jobs, and whether the search has reached the end."""
    selected: list[int] = []
    examined = 0
    for batch in search(get_connection(), wanted):
        examined += batch.examined
        selected += batch.ids
        has_enough = examined >= _EXAMINED or len(selected) >= _SELECTED
        if may_have_more(batch) and has_enough:
            return selected, False
    return selected, True


def _describe(affected: list[tuple[int, bool]], visible: QuerySet[Any]) -> Iterator[str]:
    """Yield a sentence about the jobs that will be cancelled, and one about those that go on."""
    cancelled = {pk for pk, is_cancelled in affected if is_cancelled}
    continuing = {pk for pk, _is_cancelled in affected} - cancelled
    may_be_more = len(affected) >= _COUNTED
    for ids, text in (
        (cancelled, _("Dependent jobs that will be cancelled too (%(count)s): %(jobs)s")),
        (
            continuing,
            _("Waiting jobs that will continue as after a failure (%(count)s): %(jobs)s"),
        ),
    ):
        if not ids:
            continue
        named_ids = sorted(ids)[:_NAMED]
        names = dict(visible.filter(pk__in=named_ids).values_list("pk", "job_name"))
        jobs = ", ".join(f"#{pk} {names.get(pk, '')}".rstrip() for pk in named_ids)
        jobs += ", …" if len(ids) > _NAMED else "."
        count = number_format(len(ids), force_grouping=True) + ("+" if may_be_more else "")
        yield text % {"count": count, "jobs": jobs}
