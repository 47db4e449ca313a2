"""Unblock jobs at gates that have changed. The cost is independent of how many jobs wait.

A gate is named by a string, such as ``job 42``, ``batch 7``, ``limit api`` or, for a limit that
counts each key separately, ``limit api/KEY``. A change that may open a gate is recorded in a
table, which this service empties.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import timedelta
from math import inf
from typing import Any

import psycopg

from ...producer.gates.dependents import mark_parents
from ...producer.gates.unblocking import GATES_AT_MOST, unblock_at_gates
from ...schema.gate_names import BATCH, JOB, LIMIT
from ...store.gates.dependencies import find_unsettled
from ...store.gates.unblocking import (
    list_blocked_gates,
    list_limit_values,
    list_vacated_limits,
    take_changes,
)
from ..service import Report
from .gates import report_unblocked


@dataclass(slots=True, kw_only=True)
class GateWatcher:
    """Checks the gates that were recorded as changed, and the limits that have new capacity.

    The process that opens a gate usually unblocks its jobs itself. This service steps in when that
    process died first, found a row locked, or lacks the privilege. With ``listen``, it wakes idle
    workers for the jobs that it unblocks.
    """

    listen: bool = True
    interval: timedelta = timedelta(milliseconds=250)
    name: str = "gate changes"
    #: Gates that were removed from the table but need another check, oldest first.
    _gates_to_recheck: dict[str, None] = field(default_factory=dict, init=False)
    #: The configured values of each limit at the last step, by name, to notice when they change.
    _limit_values: dict[str, str] | None = field(default=None, init=False)
    #: For each limit whose value has changed: the prefix of its keyed gates, and the last of those
    #: that was checked.
    _cursors: dict[str, str] = field(default_factory=dict, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Unblock jobs at some of the gates that have changed."""
        # Collect the gates to check: those left from earlier steps, and those that have changed.
        retried = list(self._gates_to_recheck)[:GATES_AT_MOST]
        changed = take_changes(connection, limit=GATES_AT_MOST)
        self._gates_to_recheck |= dict.fromkeys(changed)
        # Add the limits whose permits are still held by finished attempts, or have new values.
        vacated = list_vacated_limits(connection, limit=GATES_AT_MOST)
        limits = vacated + self._list_changed_limit_gates(connection)
        # Each gate maps to the tenant that it served last. With 0, the turns start from the first.
        gates = dict.fromkeys([*retried, *changed, *limits], 0)
        parents = [gate for gate in gates if gate.startswith((JOB, BATCH))]
        # Flag the parents as having dependents first, so that a worker that finishes one of them
        # checks for those.
        mark_parents(connection, parents)
        unblocked = unblock_at_gates(connection, gates).queues
        # A parent is "unsettled" if it still has dependents that no worker is going to unblock.
        unsettled = find_unsettled(connection, parents) if parents else []
        # Check the gates of the unsettled parents again in a later step, and forget the others.
        for gate in gates:
            self._gates_to_recheck.pop(gate, None)
        self._gates_to_recheck |= dict.fromkeys(unsettled)
        is_making_progress = bool(unsettled and unblocked)
        is_full = len(changed) >= GATES_AT_MOST or bool(self._cursors) or is_making_progress
        report = report_unblocked(connection, unblocked, listen=self.listen, is_full=is_full)
        return replace(report, max_sleep=0 if self._gates_to_recheck else inf)

    def _list_changed_limit_gates(self, connection: psycopg.Connection[Any]) -> list[str]:
        """Return the next gates of limits whose values were changed.

        A limit may have many keys with a gate each, so each call returns one page of those gates.
        """
        values = list_limit_values(connection)
        previous = self._limit_values
        self._limit_values = values
        names: list[str] = []
        if previous is not None:
            names = [name for name in values if previous.get(name) != values[name]]
        # A cursor starts at the prefix of the limit's keyed gates, which sorts before all of them.
        self._cursors |= {f"{LIMIT}{name}/": f"{LIMIT}{name}/" for name in names}
        gates = [f"{LIMIT}{name}" for name in names]
        if self._cursors:
            prefix, after = self._cursors.popitem()
            blocked = list_blocked_gates(connection, after=after, limit=GATES_AT_MOST)
            keyed = [gate for gate in blocked if gate.startswith(prefix)]
            if len(keyed) >= GATES_AT_MOST:
                self._cursors[prefix] = keyed[-1]
            gates += keyed
        return gates
