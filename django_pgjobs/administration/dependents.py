"""Tell an operator what cancelling or deleting jobs does to the jobs that wait for them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from django.db.models import QuerySet
from django.utils.formats import number_format

from ..conf import get_connection
from ..states import FINAL, JobStatus
from ..store.gates.chains import list_affected
from ..store.keys import find_next_runs
from ..store.monitoring.server import read_only
from ..translation import gettext as _
from ..translation import gettext_lazy
from .filters import JobFilter, UnsuccessfulFilter, may_continue, search

#: How many jobs to examine and to select, and how many dependents to count and to name.
_EXAMINED: Final = 100_000
_SELECTED: Final = 10_000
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
    selected: list[int] = []
    examined = 0
    caveats = []
    with read_only(get_connection()):
        for batch in search(get_connection(), wanted):
            examined += batch.examined
            selected += batch.ids
            if may_continue(batch) and (examined >= _EXAMINED or len(selected) >= _SELECTED):
                caveats.append(_("Not all of the jobs were checked for dependents."))
                break
        rows = visible.filter(pk__in=selected).values_list("pk", "status", "claims")
        unaffected = FINAL | {JobStatus.RUNNING} if action == "purge" else FINAL
        claims_by_id = {pk: claims for pk, status, claims in rows if status not in unaffected}
        # Cancelling a job also cancels its next run: a job with the same unique key that its
        # handler has enqueued. Only a job that has been claimed can have one.
        have_run = [pk for pk, claims in claims_by_id.items() if claims and action == "cancel"]
        next_run_ids = find_next_runs(get_connection(), have_run).keys() - claims_by_id.keys()
        # Pairs of a job's id and whether it would be cancelled too.
        affected = list_affected(get_connection(), [*claims_by_id, *next_run_ids], limit=_COUNTED)
        affected += [(pk, True) for pk in next_run_ids]
        # A running job is only asked to stop, so it may still complete.
        may_complete = action == "cancel" and any(row[1] == JobStatus.RUNNING for row in rows)
        if may_complete and not all(is_cancelled for _pk, is_cancelled in affected):
            caveats.append(str(_IF_COMPLETED))
        return [*_describe(affected, visible), *caveats]


def _describe(affected: list[tuple[int, bool]], visible: QuerySet[Any]) -> Iterator[str]:
    """Yield a sentence about the jobs that will be cancelled, and one about those that go on."""
    cancelled = {pk for pk, is_cancelled in affected if is_cancelled}
    for ids, text in (
        (cancelled, _("Dependent jobs that will be cancelled too (%(count)s): %(jobs)s")),
        (
            dict(affected).keys() - cancelled,
            _("Waiting jobs that will continue as after a failure (%(count)s): %(jobs)s"),
        ),
    ):
        if named_ids := sorted(ids)[:_NAMED]:
            names = dict(visible.filter(pk__in=named_ids).values_list("pk", "job_name"))
            jobs = ", ".join(f"#{pk} {names.get(pk, '')}".rstrip() for pk in named_ids)
            plus = "+" if len(affected) >= _COUNTED else ""
            count = number_format(len(ids), force_grouping=True) + plus
            yield text % {"count": count, "jobs": jobs + (", …" if len(ids) > _NAMED else ".")}
