"""Waiting floor: where the stager starts its index scan while something holds back vacuum."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from ...store.maintenance.epochs import Epochs, find_waiting_floor, list_writers, set_waiting_floor
from .horizon import Age

#: The floor at which the stager scans the whole index.
NO_FLOOR: Final = 1

#: Maximum number of steps to wait for transactions that may still write below a new floor.
_MAX_STEPS: Final = 8


@dataclass(slots=True, kw_only=True)
class WaitingFloor:
    """Raises the floor of waiting rows above the dead index entries that staged jobs leave.

    Waiting rows are written with a time in the future, so only transactions that are already
    writing can add a row below a time that has passed. The floor is raised once they have ended.
    If some take too long, it is raised anyway, and lowered again when one of them ends. It is also
    lowered when the clock has been set back, and when vacuum is no longer held back.
    """

    claims_per_epoch: int
    _age: Age = field(default_factory=Age, init=False)
    _check_at: int = field(init=False)
    _wanted: int | None = field(default=None, init=False)
    _waited: int = field(default=0, init=False)
    _writers: frozenset[str] = field(default=frozenset(), init=False)
    _late: frozenset[str] = field(default=frozenset(), init=False)

    def __post_init__(self) -> None:
        """Set the initial count."""
        self._check_at = self.claims_per_epoch

    @property
    def is_rising(self) -> bool:
        """Whether a new floor is waiting for open transactions to end."""
        return self._wanted is not None

    def step(self, connection: psycopg.Connection[Any], epochs: Epochs) -> None:
        """Raise or lower the floor if needed."""
        is_pinned = self._age.is_pinned(epochs)
        claims = self._age.claims(epochs)
        if epochs.waiting_floor > NO_FLOOR and (
            not is_pinned or epochs.has_future_floor or self._is_written(connection)
        ):
            set_waiting_floor(connection, floor=NO_FLOOR)
            self._wanted, self._late = None, frozenset()
            # Dead entries that remain need a new floor now: a few claims don't wake the service.
            self._check_at = 0 if is_pinned else 1
        elif self._wanted is not None:
            self._raise(connection, epochs, self._wanted)
        elif claims >= self._check_at:
            self._wanted = find_waiting_floor(connection)
            # List them after the scan: a transaction that both have missed writes a later time.
            self._writers, self._waited = list_writers(connection), 0

    def _is_written(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether one of the transactions that were too slow to wait for has ended."""
        if not self._late:
            return False
        before = self._late
        self._late &= list_writers(connection)
        return self._late != before

    def _raise(self, connection: psycopg.Connection[Any], epochs: Epochs, floor: int) -> None:
        self._writers &= list_writers(connection)
        self._waited += 1
        if self._writers and self._waited < _MAX_STEPS:
            return
        # The transactions that have ended meanwhile may have written earlier times.
        set_waiting_floor(connection, floor=min(floor, find_waiting_floor(connection)))
        self._late |= self._writers
        self._wanted, self._check_at = None, self.claims_per_epoch
        self._age.restart(epochs)
