"""Job counts by state, for all queues and tenants."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class StateCount:
    """The number of jobs in a state. ``is_cut`` is true if there may be more."""

    state: str
    jobs: int
    is_cut: bool


def count_by_state(connection: Executor, *, since: datetime, most: int) -> list[StateCount]:
    """Count the jobs that are waiting or blocked, and those that finished after ``since``."""
    params = {"since": since, "most": most}
    return fetch_rows(connection, "observe/count_by_state", params, StateCount)
