"""Keep prefetched jobs from starting after another worker has found their limit exhausted."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from time import monotonic
from typing import Final

from ...definitions.pools import PROCESSES
from ...schema.gate_names import LIMIT
from ...store.execute import Executor
from ...store.gates.admission import find_exhausted
from ..attempts import Attempt, AttemptsInFlight
from ..capacity import Capacity

#: Seconds between checks, while admitted jobs with limits are waiting for a slot.
_EVERY: Final = 0.05


class ExhaustionWatch:
    """Checks the limits of jobs between their admission and their start. For the claimer."""

    def __init__(self, in_flight: AttemptsInFlight, capacity: Capacity) -> None:
        self._in_flight = in_flight
        self._capacity = capacity
        self._due_at = inf

    def note(self, attempts: Sequence[Attempt]) -> None:
        """Schedule a check if these new attempts may wait for a slot, or for a new process."""
        pools = {attempt.pool for attempt in attempts if attempt.job.gates}
        if pools and (PROCESSES in pools or self._capacity.has_prefetched):
            self._due_at = min(self._due_at, monotonic() + _EVERY)

    def due_in(self) -> float:
        """Return the seconds until the next check."""
        return max(0.0, self._due_at - monotonic())

    def check_if_due(self, connection: Executor) -> None:
        """Withdraw the waiting attempts whose limits are exhausted."""
        if monotonic() < self._due_at:
            return
        if gates := _limits_of_waiting(self._in_flight.all()):
            self._in_flight.withdraw(set(find_exhausted(connection, gates)))
        self._due_at = monotonic() + _EVERY if gates else inf


def _limits_of_waiting(attempts: Iterable[Attempt]) -> set[str]:
    waiting = (one for one in attempts if not (one.has_begun or one.is_withdrawn))
    return {gate for one in waiting for gate in one.job.gates if gate.startswith(LIMIT)}
