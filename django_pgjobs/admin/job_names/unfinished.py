"""The number of unfinished jobs of each name, by the tab that lists them."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Any, Final, NamedTuple

from django.db.models import Case, Count, Q, QuerySet, TextField, Value, When
from django.db.models.functions import Cast

from ...states import JobStatus
from ..jobs.lists import LISTS_BY_STATE, WorkflowState

#: The names of unfinished jobs aren't indexed, because every enqueue would pay for it.
_UNFINISHED_AT_MOST: Final = 50_000


class UnfinishedCounts(NamedTuple):
    """The newest unfinished jobs by name and state. ``has_more`` if older ones weren't counted."""

    by_name: dict[str, Counter[str]]
    has_more: bool


def count_unfinished(name: str | None, jobs: QuerySet[Any]) -> UnfinishedCounts:
    """Count the newest unfinished jobs: those with one name, or all if ``name`` is None."""
    ids = jobs.order_by("-pk").values_list("pk", flat=True)
    # The highest id that is left out of the count, or 0 if all jobs fit.
    last_uncounted_id = next(iter(ids[_UNFINISHED_AT_MOST : _UNFINISHED_AT_MOST + 1]), 0)
    of_name = {} if name is None else {"job_name": name}
    newest = jobs.filter(pk__gt=last_uncounted_id, **of_name)
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    # A suspended workflow is stored as snoozed, but is counted under the state of its own tab.
    suspended = (
        When(
            Q(status=JobStatus.RETRYABLE) & LISTS_BY_STATE[suspension].extra_filter,
            Value(suspension.value),
        )
        for suspension in WorkflowState
    )
    state = Case(*suspended, default=Cast("status", TextField()), output_field=TextField())
    for job_name, status, count in (
        newest.order_by().values_list("job_name", state).annotate(Count("pk"))
    ):
        counts[job_name][status] = count
    return UnfinishedCounts(dict(counts), has_more=bool(last_uncounted_id))
