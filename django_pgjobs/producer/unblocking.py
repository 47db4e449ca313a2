"""Unblocking: make jobs pending that wait at a limit, in a group or for others, and may begin now.

A hint: a job that is unblocked is claimed like any other, and checked again. So any process may do
it at any time, and may die in the middle: maintenance looks at the gates that have changed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from ..store.execute import Executor
from ..store.gates.admission import UnblockedLimit, unblock_groups, unblock_limits
from ..store.gates.names import BATCH, GROUP, JOB, LIMIT
from .dependents import unblock_dependents

#: Gates that are looked at together.
GATES_AT_MOST: Final = 500


@dataclass(frozen=True, slots=True)
class Unblocked:
    """Result of unblocking.

    Attributes:
        queues: jobs that have become pending in each.
        limits: those among the gates, as they are now.
    """

    queues: Counter[str]
    limits: list[UnblockedLimit]


def unblock_waiting(connection: Executor, gates: Mapping[str, int]) -> Unblocked:
    """Unblock the jobs that wait at some gates and may begin now.

    Args:
        connection: to the tables.
        gates: what they wait for, each with the tenant whose turn was last.
    """
    limits = {gate: tenant for gate, tenant in gates.items() if gate.startswith(LIMIT)}
    groups = [gate for gate in gates if gate.startswith(GROUP)]
    parents = [gate for gate in gates if gate.startswith((JOB, BATCH))]
    opened = unblock_limits(connection, limits) if limits else []
    queues = Counter(queue for limit in opened for queue in limit.queues)
    if groups:
        queues.update(unblock_groups(connection, groups))
    if parents:
        queues.update(unblock_dependents(connection, parents))
    return Unblocked(queues, opened)
