"""The totals by state at the top of the overview."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from django.http import HttpRequest

from ...conf import get_connection
from ...monitoring.status.problems import COUNT_AT_MOST
from ...operations.access.actors import has_permission
from ...states import FINAL, JobStatus
from ...store.monitoring.queues import QueueState
from ...store.monitoring.totals import count_by_state
from ..common.links import admin_url
from ..common.timeouts import cached_with_timeout
from ..jobs.counts import Count
from ..jobs.lists import ALWAYS_SHOWN, LISTS_BY_STATE

#: Counting one of these jobs can mean reading its row.
COUNTED_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class Total:
    """The jobs in one state, and the URL of their list. Finished jobs are those of one day."""

    label: str
    count: Count
    url: str
    is_finished: bool


def read_totals(
    request: HttpRequest, queues: Sequence[QueueState], since: datetime
) -> list[Total]:
    """Return the totals that the user may see, or none if counting times out."""
    rows = cached_with_timeout(
        request,
        lambda: count_by_state(get_connection(), since=since, most=COUNTED_AT_MOST),
        "totals",
        since,
    )
    if rows is None:
        return []
    counts = {row.state: Count(row.jobs, row.is_cut) for row in rows}
    pending = [queue.pending for queue in queues]
    counts[JobStatus.PENDING] = Count(sum(pending), is_cut=COUNT_AT_MOST in pending)
    counts[JobStatus.RUNNING] = Count(sum(queue.running for queue in queues))
    return list(_visible_totals(request, counts))


def _visible_totals(request: HttpRequest, counts: dict[str, Count]) -> Iterator[Total]:
    sees_finished = has_permission(request.user, "django_pgjobs.view_completedjob")
    for state in filter(None, LISTS_BY_STATE):
        is_finished = state in FINAL
        if is_finished and not sees_finished:
            continue
        if counts[state].jobs or state in ALWAYS_SHOWN:
            model = "completedjob" if is_finished else "activejob"
            period = "day" if is_finished else None
            url = admin_url(request, model, status=state.value, since=period)
            yield Total(state.label.capitalize(), counts[state], url, is_finished)
