"""Index bloat: new epochs let claims skip dead index entries while something holds back vacuum.

A long-running transaction prevents vacuum from removing dead rows, so their entries pile up at the
front of every index of jobs_active. A new epoch lets claims start after them.

An epoch is a number in each row that sorts its index entry after those of older epochs. Three
indexes need this help, and each has a class:

- Pending rows have epochs: see pending_epochs.py. ``Epochs.epoch`` is the newest, and
  ``epoch_low`` is the oldest that claims scan in full.
- Running rows have separate epochs, from ``running_epoch_low`` to ``running_epoch``. To *restamp*
  a row is to move it to the newest epoch.
- Waiting rows have a *floor* instead: the due time at which the *stager*, the service that makes
  due jobs pending, starts to scan.

A *step* is one call of ``run_once``, and a *writer* is an open transaction that writes to
jobs_active. Each claim leaves dead index entries, so their number is estimated by counting the
claims since vacuum was first held back: see horizon.py.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from math import inf
from typing import Any, Final

import psycopg

from ...store.execute import JobId
from ...store.maintenance.epochs import (
    Epochs,
    find_waiting_floor,
    list_claims,
    list_writers,
    move_running_epoch,
    raise_running_epoch_low,
    read_epochs,
    restamp_running,
    set_waiting_floor,
)
from ..service import Report
from .horizon import DeadEntryCounter
from .pending_epochs import PendingEpochs

#: Start a new epoch after this many claims whose dead rows vacuum cannot remove.
CLAIMS_PER_EPOCH: Final = 8_000


#: The floor at which the stager scans the whole index.
NO_FLOOR: Final = 1

#: Maximum number of steps to wait for transactions that may still write below a new floor.
_MAX_STEPS_TO_WAIT: Final = 8


@dataclass(slots=True, kw_only=True)
class EpochKeeper:
    """Keeps scans of the indexes of running, pending and waiting rows short.

    The keeper remembers which transactions may still write into old epochs. That knowledge is only
    valid until another process moves an epoch, so it then starts over as if just created.

    ``claims_per_epoch``, here and in its parts, is the number of dead index entries to tolerate.
    """

    interval: timedelta = timedelta(milliseconds=250)
    claims_per_epoch: int = CLAIMS_PER_EPOCH
    name: str = "epochs"
    _running: RunningEpochs = field(init=False)
    _pending: PendingEpochs = field(init=False)
    _waiting: WaitingFloor = field(init=False)
    _positions: tuple[int, ...] | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        """Create the parts."""
        self._start_over()

    def _start_over(self) -> None:
        """Forget all counts, and which transactions may write into old epochs."""
        self._running = RunningEpochs(claims_per_epoch=self.claims_per_epoch)
        self._pending = PendingEpochs(claims_per_epoch=self.claims_per_epoch)
        self._waiting = WaitingFloor(claims_per_epoch=self.claims_per_epoch)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Start new epochs if they are due, then move one batch of rows out of old ones."""
        epochs = read_epochs(connection)
        if self._positions is not None and self._positions != _epoch_positions(epochs):
            self._start_over()
        moved_running = self._running.step(connection, epochs, batch_size=batch_size)
        moved_pending = self._pending.step(connection, epochs, batch_size=batch_size)
        self._waiting.step(connection, epochs)
        after = read_epochs(connection)
        self._positions = _epoch_positions(after)
        # Keep the service awake while any of this work remains. It waits for a transaction to end,
        # which the work probe (the query that wakes idle services) cannot see.
        has_work_left = (
            after.epoch_low < after.epoch
            or after.running_epoch_low < after.running_epoch
            or after.waiting_floor > NO_FLOOR
            or self._waiting.is_rising
            or self._pending.has_late_writers
            or self._running.must_scan_all
        )
        return Report(
            touched=[*moved_running, *moved_pending],
            is_full=batch_size in {len(moved_running), len(moved_pending)},
            max_sleep=0 if has_work_left else inf,
        )


def _epoch_positions(epochs: Epochs) -> tuple[int, ...]:
    """Return the positions of all epochs and floors, to detect that another process moved one."""
    return (
        epochs.epoch,
        epochs.epoch_low,
        epochs.running_epoch,
        epochs.running_epoch_low,
        epochs.floors,
        epochs.waiting_floor,
    )


@dataclass(slots=True, kw_only=True)
class RunningEpochs:
    """Starts new epochs of running rows, and moves all rows of old ones, which are few.

    Tenant caps count running rows from the lowest epoch up, and would miss a row below it. So the
    lowest epoch is only raised after every transaction that may claim into an older one has ended.
    """

    claims_per_epoch: int
    _dead_entries: DeadEntryCounter = field(default_factory=DeadEntryCounter, init=False)
    # The open transactions that may still claim jobs into an old epoch; None if that is unknown.
    _open_claims: frozenset[str] | None = field(default=None, init=False)

    @property
    def must_scan_all(self) -> bool:
        """Whether there may be rows below the lowest epoch."""
        return self._open_claims is None

    def step(
        self, connection: psycopg.Connection[Any], epochs: Epochs, *, batch_size: int
    ) -> list[JobId]:
        """Start an epoch if one is due, then move one batch of rows. Return their ids."""
        newest = epochs.running_epoch
        lowest = epochs.running_epoch_low
        if self._open_claims is None:
            # Another process may have left rows in any epoch.
            self._open_claims = list_claims(connection)
            lowest = 0
        has_many_dead_entries = self._dead_entries.count(epochs) >= self.claims_per_epoch
        # Start a new epoch only once the old ones are no longer scanned.
        if has_many_dead_entries and lowest == newest:
            newest = move_running_epoch(connection)
            self._open_claims = list_claims(connection)
            self._dead_entries.restart(epochs)
        moved = restamp_running(connection, limit=batch_size, from_epoch=lowest)
        if moved.may_have_left_rows(below=epochs.running_epoch_low):
            # The next step must scan all epochs again.
            self._open_claims = None
        elif epochs.running_epoch_low < newest and len(moved) < batch_size:
            # The old epochs seem empty. Stop scanning them once no open transaction can claim a
            # job into them.
            self._open_claims &= list_claims(connection)
            if not self._open_claims:
                raise_running_epoch_low(connection, epoch=newest)
        return moved


@dataclass(slots=True, kw_only=True)
class WaitingFloor:
    """Raises the floor of waiting rows above the dead index entries that staged jobs leave.

    The floor is where the stager starts its index scan while something holds back vacuum. The
    stager would miss a row below it, so it is raised in three steps:

    1. Choose the next floor, which is a time that has passed.
    2. Wait for the transactions that are writing now. Waiting rows are written with a time in the
       future, so only those transactions can still add a row below that floor.
    3. Set the floor. If some writers take too long, set it anyway, and call them *late*.

    The floor is removed when a late writer ends, when the clock has been set back, and when vacuum
    is no longer held back.
    """

    claims_per_epoch: int
    _dead_entries: DeadEntryCounter = field(default_factory=DeadEntryCounter, init=False)
    # The count of claims at which to look for a higher floor.
    _check_at: int = field(init=False)
    # The floor to set once ``_writers`` have ended.
    _next_floor: int | None = field(default=None, init=False)
    _steps_waited: int = field(default=0, init=False)
    _writers: frozenset[str] = field(default=frozenset(), init=False)
    # The transactions that were still open when the floor was raised anyway.
    _late_writers: frozenset[str] = field(default=frozenset(), init=False)

    def __post_init__(self) -> None:
        """Set the initial count."""
        self._check_at = self.claims_per_epoch

    @property
    def is_rising(self) -> bool:
        """Whether a new floor is waiting for open transactions to end."""
        return self._next_floor is not None

    def step(self, connection: psycopg.Connection[Any], epochs: Epochs) -> None:
        """Raise or lower the floor if needed."""
        is_vacuum_held_back = self._dead_entries.is_vacuum_held_back(epochs)
        claim_count = self._dead_entries.count(epochs)
        # Remove the floor if it is no longer needed, or may hide rows: it is in the future because
        # the clock was set back, or a slow transaction may have just committed a row below it.
        if epochs.waiting_floor > NO_FLOOR and (
            not is_vacuum_held_back
            or epochs.has_future_floor
            or self._has_late_writer_ended(connection)
        ):
            set_waiting_floor(connection, floor=NO_FLOOR)
            self._next_floor = None
            self._late_writers = frozenset()
            # If vacuum is still held back, look for a new floor in the next step. The dead entries
            # are still there, and a few more claims wouldn't wake the service.
            self._check_at = 0 if is_vacuum_held_back else 1
        elif self._next_floor is not None:
            self._try_to_raise(connection, epochs, self._next_floor)
        elif claim_count >= self._check_at:
            self._next_floor = find_waiting_floor(connection)
            # List the writers after the scan. A transaction that both the scan and the list have
            # missed can only write a later time.
            self._writers = list_writers(connection)
            self._steps_waited = 0

    def _has_late_writer_ended(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether one of the transactions that were too slow to wait for has ended."""
        if not self._late_writers:
            return False
        open_before = self._late_writers
        self._late_writers &= list_writers(connection)
        return self._late_writers != open_before

    def _try_to_raise(
        self, connection: psycopg.Connection[Any], epochs: Epochs, floor: int
    ) -> None:
        """Raise the floor if the writers have ended, or have been waited for long enough."""
        self._writers &= list_writers(connection)
        self._steps_waited += 1
        if self._writers and self._steps_waited < _MAX_STEPS_TO_WAIT:
            return
        # Scan again, because the transactions that have ended may have written earlier times.
        set_waiting_floor(connection, floor=min(floor, find_waiting_floor(connection)))
        self._late_writers |= self._writers
        self._next_floor = None
        self._check_at = self.claims_per_epoch
        self._dead_entries.restart(epochs)
