"""Fire a scheduled time whose unique key is held by a job that is being cancelled.

That job is the *predecessor*. As in any enqueue, the new job becomes its *successor*: it takes
over the key, and is blocked until the predecessor has ended. See ``producer/keys/restarts.py``. A
``Firing`` is a scheduled job that is about to be inserted, and a ``FiredSlot`` is one that was.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from ...producer.keys.restarts import failure_dependency, meta_with_predecessor
from ...store.execute import Executor, JobId
from ...store.gates.dependencies import add_dependencies
from ...store.gates.unblocking import record_changes
from ...store.replacement import wait_for_duplicates
from ...store.restarts import yield_key
from ...store.schedules import DueSchedule, FiredSlot, Firing


def as_successor(
    connection: Executor, firing: Firing, schedule: DueSchedule, predecessor_id: JobId
) -> Firing:
    """Free a firing's unique key, and return the firing with its predecessor in its meta.

    The predecessor may have just finished.
    """
    wait_for_duplicates(connection, [predecessor_id])
    yield_key(connection, schedule.tenant_id, schedule.job_name, firing.idempotency_key)
    return replace(firing, meta=meta_with_predecessor(firing.meta, predecessor_id))


def hold_successors(
    connection: Executor, fired: Sequence[FiredSlot], predecessors: Mapping[int, JobId]
) -> None:
    """Block the new jobs of the schedules in ``predecessors`` until those jobs have ended."""
    dependencies = [
        (slot.job_id, failure_dependency(predecessors[slot.schedule_id]))
        for slot in fired
        if slot.schedule_id in predecessors
    ]
    if dependencies:
        added = add_dependencies(connection, dependencies)
        record_changes(connection, {dependency.gate for dependency in added if dependency.gate})
