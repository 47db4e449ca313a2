"""Warn an operator before an action starts several runs of one schedule at once."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from django.db.models import QuerySet

from ...conf import get_connection
from ...definitions.registry import registry
from ...schema.job_meta import EXCLUSIVE, SCHEDULE
from ...store.monitoring.server import read_only
from ...utils.translation import gettext as _
from ..filters import JobFilter, may_have_more, search

#: The search for the selected jobs stops after it has examined, or found, this many.
_MAX_EXAMINED: Final = 10_000
_MAX_SELECTED: Final = 1_000


def describe_overlap(action: str, wanted: JobFilter, visible: QuerySet[Any]) -> list[str]:
    """Return a warning if the selected jobs include runs of a schedule that could overlap.

    Only the first matches on the current shard are checked.
    """
    if action not in {"redrive", "reschedule"}:
        return []
    selected: list[int] = []
    examined = 0
    with read_only(get_connection()):
        for batch in search(get_connection(), wanted):
            examined += batch.examined
            selected += batch.ids
            has_enough = examined >= _MAX_EXAMINED or len(selected) >= _MAX_SELECTED
            if may_have_more(batch) and has_enough:
                break
        jobs = visible.filter(pk__in=selected, meta__has_key=SCHEDULE)
        # EXCLUSIVE marks the runs of a schedule that already wait for each other.
        rows = jobs.exclude(meta__has_key=EXCLUSIVE).values_list("job_name", "tenant_id", "meta")
        runs = Counter((name, tenant, meta[SCHEDULE]) for name, tenant, meta in rows)
    for (job_name, _tenant, schedule), count in runs.most_common():
        if count > 1 and may_run_twice_at_once(job_name):
            return [overlap_warning(schedule)]
    return []


def may_run_twice_at_once(job_name: str) -> bool:
    """Return whether a job's own options let two jobs with the same arguments overlap."""
    job = registry.find(job_name)
    if job is None:
        return True
    is_limited = any(limit.concurrency == 1 for limit in job.limits)
    return not (is_limited or job.group_by or job.unique_by is not None)


def overlap_warning(schedule: str) -> str:
    """Return the warning about retrying the runs of a schedule together."""
    text = _(
        "Runs of schedule '%(name)s' can overlap, so retrying several starts them all at once. "
        "If they do the same work, retry only one, and cancel those that are still waiting."
    )
    return text % {"name": schedule}
