"""Read the state of queues, and the jobs that workers refuse, for the health check.

These readers complete what the store's statements return. A worker *refuses* a job if it can't run
it yet, for example because its code lacks the job's name.
"""

from __future__ import annotations

import dataclasses
from datetime import datetime, timedelta
from typing import Final

from ...handler.errors import NEEDS_NEWER_CODE
from ...handler.refusals import public_reason
from ...store.execute import Executor
from ...store.monitoring.errors import RefusedJobs, list_refused_jobs
from ...store.monitoring.queues import QueueState, QueueWait, read_queues, read_waits
from ...store.monitoring.server import read_only
from .lateness import REFUSED_WITHIN
from .problems import COUNT_AT_MOST

#: The most rows to read of each kind: late schedules, unknown names, unresponsive workers.
READ_AT_MOST: Final = 1_000


def read_queue_states(
    connection: Executor, *, unresponsive_after: timedelta, queue: str | None = None
) -> list[QueueState]:
    """Return the state of each queue, or only of ``queue``, including its wait time.

    Workers that were last seen more than ``unresponsive_after`` ago are not counted.
    """
    with read_only(connection):
        states = read_queues(
            connection, limit=COUNT_AT_MOST, unresponsive_after=unresponsive_after, queue=queue
        )
        waits = read_waits(connection, walked=COUNT_AT_MOST, queue=queue)
    by_queue = {wait.queue_name: wait for wait in waits}
    return [_with_wait(state, by_queue.get(state.queue_name)) for state in states]


def _with_wait(state: QueueState, wait: QueueWait | None) -> QueueState:
    if wait is None:
        return state
    return dataclasses.replace(
        state,
        oldest_pending_age=wait.age,
        oldest_ungated_age=wait.ungated_age,
        tenants=wait.tenants,
        longest_waits=dict(zip(wait.longest_tenants, wait.longest_ages, strict=True)),
    )


def read_refused_jobs(connection: Executor, now: datetime) -> list[RefusedJobs]:
    """Return the recently refused jobs, with reasons that quote none of their arguments."""
    refused = list_refused_jobs(
        connection,
        fingerprint=NEEDS_NEWER_CODE,
        within=REFUSED_WITHIN,
        most=COUNT_AT_MOST,
        limit=READ_AT_MOST,
        now=now,
    )
    return [
        dataclasses.replace(jobs, reason=public_reason(jobs.error_class, jobs.reason))
        for jobs in refused
    ]
