"""Unblocking: make blocked jobs pending once their limit, group or parent job allows it.

The finisher calls ``Unblocker`` when jobs end, and the claimer when a rate limit has permits
again. A gate is identified by a string, such as ``limit api``. Tenants take turns at a gate, so
the ``gates`` arguments map each gate to the tenant that it served last.

A *head* is a tenant's first job in the line at a limit, and a *stray* is a job that waits in the
wrong line: see ``StrayFinder``.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping
from math import inf
from time import monotonic
from typing import Any, Final

import psycopg

from ..definitions.gates.key_arguments import gate_arguments
from ..definitions.registry import Registry
from ..producer.gates.unblocking import GATES_AT_MOST, unblock_at_gates
from ..schema.gate_names import LIMIT, SCHEDULE
from ..store.claim.claiming import ClaimedJob
from ..store.enqueue import wake_workers
from ..store.execute import JobId
from ..store.gates.breakers import check_breakers
from ..store.gates.unblocking import (
    FirstInLine,
    UnblockedLimit,
    list_blocked_gates,
    read_heads,
    release_tickets,
    unblock_stalled,
)

#: Seconds between scans for jobs that wait in the wrong line, and after finding some.
_SCAN_EVERY: Final = 30.0
_RESCAN_AFTER: Final = 1.0

#: How many gates one such scan checks, and how many jobs it unblocks.
_STRAY_LINES: Final = 100
_STRAY_JOBS: Final = 1_000


class Unblocker:
    """Unblocks jobs when others finish, or when a rate limit has permits again. Thread-safe.

    ``prefer`` makes this worker claim from a queue next, and returns how many of its jobs the
    worker can start right away. If ``listen`` is set, other workers are woken for the rest.
    """

    def __init__(self, prefer: Callable[[str], int], *, listen: bool) -> None:
        self._prefer = prefer
        self._listen = listen
        #: For each rate limit with blocked jobs: when it has permits again, and its last tenant.
        self._due: dict[str, tuple[float, int]] = {}
        self._lock = threading.Lock()

    def due_in(self) -> float:
        """Return the seconds until a rate limit with blocked jobs has permits again."""
        with self._lock:
            earliest = min((due_at for due_at, _ in self._due.values()), default=inf)
            return max(0.0, earliest - monotonic())

    def unblock_due(self, connection: psycopg.Connection[Any]) -> None:
        """Unblock jobs at the rate limits that have permits by now."""
        if not self._due:
            return
        now = monotonic()
        with self._lock:
            due = {gate: tenant for gate, (due_at, tenant) in self._due.items() if due_at <= now}
        self.unblock(connection, dict(list(due.items())[:GATES_AT_MOST]))

    def unblock_after(
        self, connection: psycopg.Connection[Any], ended: Iterable[ClaimedJob]
    ) -> None:
        """Unblock jobs that may have been waiting for the ``ended`` attempts."""
        self.unblock(connection, gates_held_by(ended))

    def unblock(self, connection: psycopg.Connection[Any], gates: Mapping[str, int]) -> int:
        """Unblock jobs and return how many.

        ``gates`` maps each gate to the tenant that it served last.
        """
        queues = self.make_pending(connection, gates)
        self.announce(connection, queues)
        return sum(queues.values())

    def make_pending(
        self, connection: psycopg.Connection[Any], gates: Mapping[str, int]
    ) -> Mapping[str, int]:
        """Unblock jobs without waking any worker. Return their number in each queue."""
        if not gates:
            return {}
        unblocked = unblock_at_gates(connection, gates)
        self._note_rate_limits(unblocked.limits, gates)
        return unblocked.queues

    def announce(self, connection: psycopg.Connection[Any], queues: Mapping[str, int]) -> None:
        """Have this worker claim newly pending jobs, and wake others if it lacks the slots."""
        for queue, jobs in queues.items():
            free_slots = self._prefer(queue)
            self.wake_others(connection, queue, jobs - free_slots)

    def wake_others(self, connection: psycopg.Connection[Any], queue: str, jobs: int) -> None:
        """Wake idle workers for pending jobs that this worker has no slots for."""
        if jobs > 0 and self._listen:
            wake_workers(connection, queue=queue, count=jobs)

    def unblock_all(self, connection: psycopg.Connection[Any]) -> int:
        """Unblock jobs at every gate, and return how many. For a worker with nothing to claim."""
        unblocked = 0
        after = ""
        while gates := list_blocked_gates(connection, after=after, limit=GATES_AT_MOST):
            release_tickets(connection, gates)
            unblocked += self.unblock(connection, dict.fromkeys(gates, 0))
            after = gates[-1]
        return unblocked

    def _note_rate_limits(self, limits: list[UnblockedLimit], gates: Mapping[str, int]) -> None:
        """Remember when to unblock again at each of these limits that is waiting for its rate."""
        with self._lock:
            for limit in limits:
                self._due.pop(limit.gate, None)
                if limit.opens_in is not None:
                    due_at = monotonic() + limit.opens_in.total_seconds()
                    self._due[limit.gate] = (due_at, gates[limit.gate])


def gates_held_by(jobs: Iterable[ClaimedJob]) -> dict[str, int]:
    """Return the gates that may open when these jobs end, each with the tenant it served last."""
    return {gate: job.tenant_id for job in jobs for gate in job.gates}


class StrayFinder:
    """Unblocks jobs that wait in the wrong line at a limit.

    Either a deploy has removed the limit or given it a new key, or the job's key has an open
    circuit breaker, so that the limit would save permits for it in vain. Only a worker can tell,
    because it has the code. It keeps scanning, because workers that still run the old code may
    block more jobs.
    """

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        #: The gate after which the next scan starts. The prefix sorts before every limit's gate.
        self._after = LIMIT
        self._due_at = 0.0

    def look(self, connection: psycopg.Connection[Any]) -> None:
        """Check the first blocked jobs at each of the next gates, if a scan is due."""
        if monotonic() < self._due_at:
            return
        # The names of limits sort after those of all other gates.
        gates = list_blocked_gates(connection, after=self._after, limit=_STRAY_LINES)
        heads = read_heads(connection, gates) if gates else []
        held_ids = self._held_by_breakers(connection, heads)
        strays = {
            head.gate: head.tenant_id
            for head in heads
            if head.id in held_ids or self._is_stray(head)
        }
        if strays and unblock_stalled(connection, strays, limit=_STRAY_JOBS):
            self._due_at = monotonic() + _RESCAN_AFTER
        else:
            self._after = gates[-1] if len(gates) >= _STRAY_LINES else LIMIT
            self._due_at = monotonic() + _SCAN_EVERY

    def _held_by_breakers(
        self, connection: psycopg.Connection[Any], heads: list[FirstInLine]
    ) -> set[JobId]:
        """Return the IDs of the heads that the circuit breaker for their key would block."""
        keyed_names = {}
        declared_names = {}
        for head in heads:
            definition = self._registry.find(head.job_name)
            if definition and definition.breaker and definition.breaker.has_keys:
                arguments = gate_arguments(definition, head)
                keyed_names[head.id] = definition.breaker.name_for(head.tenant_id, arguments)
                declared_names[head.id] = definition.breaker.name
        if not keyed_names:
            return set()
        return {
            job.id
            for job in check_breakers(connection, keyed_names, declared_names)
            if job.is_held
        }

    def _is_stray(self, head: FirstInLine) -> bool:
        """Return whether a job's definition no longer has the limit at which it waits."""
        definition = self._registry.find(head.job_name)
        if definition is None or head.gate.startswith(SCHEDULE):
            return False
        arguments = gate_arguments(definition, head)
        gates = [limit.gate_of(head.tenant_id, arguments) for limit in definition.limits]
        return head.gate not in gates
