"""Cancel the children that workflows have committed after ``cancel(children=True)``.

Admission keeps them from starting. This ends those that no worker is about to claim.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from itertools import chain, islice
from typing import Final

from ..producer.unblocking import cancel_late_children
from ..states import JobStatus
from ..store.children import check_children, list_children, schedule_sweeps, take_sweeps
from ..store.execute import Executor, JobId, open_transaction
from .service import Report

_CHECKS_AT_ONCE: Final = 5_000


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildSweeper:
    """Cancels late children. It sleeps unless a sweep is due."""

    interval: timedelta = timedelta(seconds=10)
    name: str = "children"

    def run_once(self, connection: Executor, *, batch_size: int) -> Report:
        """Cancel one batch."""
        ended = sweep_children(connection, limit=batch_size)
        return Report(touched=ended, is_full=len(ended) >= batch_size)


def sweep_children(connection: Executor, *, limit: int) -> list[JobId]:
    """Cancel up to ``limit`` late children, if a sweep is due, and return their ids."""
    with open_transaction(connection):
        late = _find_late(connection, limit) if take_sweeps(connection, limit=limit) else []
        if not late:
            return []
        # Some may be locked or over the limit.
        schedule_sweeps(connection)
    found = cancel_late_children(connection, late)
    if running := [job.id for job in found if job.status == JobStatus.RUNNING]:
        schedule_sweeps(connection, running)
    return [job.id for job in found]


def _find_late(connection: Executor, limit: int) -> list[JobId]:
    ids = list_children(connection, None)
    parts = (ids[start : start + _CHECKS_AT_ONCE] for start in range(0, len(ids), _CHECKS_AT_ONCE))
    late = chain.from_iterable(check_children(connection, part) for part in parts)
    return list(islice(late, limit))
