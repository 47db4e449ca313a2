"""Start new epochs of pending rows, so that claims skip dead index entries.

While a long transaction holds back vacuum, each claimed job leaves a dead entry at the front of
the claim index, and later claims must step over it. An *epoch* is a number in each row, and the
first column of that index. So claims can skip an old epoch with all of its dead entries.
``EpochKeeper`` in epochs.py calls ``PendingEpochs.step``, which is the place to start reading.

New pending rows are written into the newest epoch, ``Epochs.epoch``. Claims scan every epoch from
``Epochs.epoch_low`` up to it in full. When a new epoch starts, the previous one is *closed*, and
one of two things happens to its rows before ``epoch_low`` is raised past it:

- A short backlog is *restamped*: its rows are moved into the new epoch.
- A long backlog would cost too much to move, so its epoch is *kept*, and we store its *floors*:
  the first live index entry of each queue and tenant, where claims start to scan.

The floors are rewritten as jobs are claimed. Each rewrite has a new version number, its
*generation*. ``Epochs.floors`` is the generation in use, and ``Epochs.kept`` is the number of kept
epochs. ``Epochs.claims`` grows by one with each claim, and serves as the clock here.
``claims_per_epoch`` is how many dead index entries we tolerate.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from ...store.execute import JobId
from ...store.maintenance.epochs import (
    Epochs,
    list_writers,
    move_epoch,
    prune_floors,
    raise_epoch_low,
    restamp_pending,
    use_floors,
    write_floors,
)
from ...store.monitoring.queues import count_pending
from .horizon import DeadEntryCounter

#: Maximum number of kept epochs. Each costs a claim one extra index probe per tenant.
MAX_KEPT: Final = 8

#: Each kept epoch multiplies the dead entries that justify keeping another by this. So only a few
#: epochs are kept, however long the backlog grows.
_KEEP_FACTOR: Final = 4


# Claim floors: where the live rows of each kept epoch start, so that claims skip dead entries.


@dataclass(slots=True, kw_only=True)
class FloorWriter:
    """Rewrites the floors of kept epochs, often enough that claims scan few dead entries."""

    claims_per_epoch: int
    #: The generation of floors that this process last wrote or adopted.
    _generation: int | None = field(default=None, init=False)
    #: Where the next deletion of old floors starts: the generation in use at the last one.
    _prune_from_generation: int = field(default=0, init=False)
    #: How many floors the last rewrite had.
    _floor_count: int = field(default=0, init=False)
    _claims_at_last_write: int = field(default=0, init=False)
    _claims_at_last_step: int = field(default=0, init=False)

    def is_known(self, epochs: Epochs) -> bool:
        """Return whether claims use the floors that this process last wrote or adopted."""
        return self._generation == epochs.floors

    def adopt(self, epochs: Epochs) -> None:
        """Continue with the floors of another process."""
        self._generation = epochs.floors

    def write(self, connection: psycopg.Connection[Any], epochs: Epochs, *, epoch: int) -> None:
        """Mark every epoch before ``epoch`` as kept, and rewrite the floors of all kept epochs."""
        written = write_floors(connection, epoch=epoch)
        self._generation = use_floors(connection, generation=written.generation)
        self._floor_count = written.floors
        self._claims_at_last_write = epochs.claims

    def step(self, connection: psycopg.Connection[Any], epochs: Epochs) -> None:
        """Write the floors when they are due, and delete old ones."""
        if epochs.kept and self._is_due(epochs):
            self.write(connection, epochs, epoch=epochs.epoch_low)
            prune_floors(connection, from_generation=self._prune_from_generation)
            self._prune_from_generation = self._generation or 0
        self._claims_at_last_step = epochs.claims

    def _is_due(self, epochs: Epochs) -> bool:
        """Return whether the floors should be rewritten."""
        claims_since_write = epochs.claims - self._claims_at_last_write
        # Many tenants mean many floors to write and few dead entries behind each, so wait longer.
        if claims_since_write >= max(self.claims_per_epoch, 2 * self._floor_count):
            return True
        # Write once more when claims have stopped, to drop the epochs that have become empty.
        return claims_since_write > 0 and epochs.claims == self._claims_at_last_step


# Late writers: open transactions that may still write rows into a closed epoch.


@dataclass(slots=True)
class _ClosedEpoch:
    """A closed epoch, and the transactions that may still write into it or into older ones."""

    epoch: int
    writers: frozenset[str]


@dataclass(slots=True)
class LateWriters:
    """Finds the old epochs that may have received new rows.

    An old epoch is full of dead entries and expensive to scan, so it is only scanned after the end
    of a transaction that may have written into it.
    """

    _closed_epochs: list[_ClosedEpoch] = field(default_factory=list, init=False)
    #: The epochs to scan next time even if no transaction has ended.
    _epochs_to_recheck: set[int] = field(default_factory=set, init=False)

    @property
    def has_work_left(self) -> bool:
        """Whether some epoch has to be scanned again, now or after a transaction has ended."""
        return bool(self._closed_epochs or self._epochs_to_recheck)

    def note_closed(self, connection: psycopg.Connection[Any], epoch: int) -> None:
        """Record the transactions that may still write into ``epoch``, which has just closed."""
        writers = list_writers(connection)
        if writers:
            self._closed_epochs.append(_ClosedEpoch(epoch=epoch, writers=writers))

    def recheck(self, epoch: int) -> None:
        """Make the next call of ``take_epochs_to_scan`` return ``epoch`` in any case."""
        self._epochs_to_recheck.add(epoch)

    def take_epochs_to_scan(self, connection: psycopg.Connection[Any]) -> list[int]:
        """Return the epochs to recheck, and those of which a writer has ended since."""
        if not self.has_work_left:
            return []
        open_writers = list_writers(connection)
        to_scan = list(self._epochs_to_recheck)
        self._epochs_to_recheck.clear()
        for closed in self._closed_epochs:
            still_open = closed.writers & open_writers
            if still_open != closed.writers:
                to_scan.append(closed.epoch)
            closed.writers = still_open
        self._closed_epochs = [closed for closed in self._closed_epochs if closed.writers]
        return to_scan


# The epochs themselves.


@dataclass(slots=True, kw_only=True)
class PendingEpochs:
    """Starts new epochs of pending rows, and moves or keeps the rows of old ones.

    If fewer rows are pending than were claimed during the old epoch, they are moved to the new
    one. That limits the extra writes to one per claim. Otherwise they stay and the old epoch is
    kept: claims start at its floors.

    A process that has just started doesn't know when earlier epochs closed, so it scans them all.
    """

    claims_per_epoch: int
    # Counts the claims in this epoch whose dead entries vacuum cannot remove.
    _dead_entries: DeadEntryCounter = field(default_factory=DeadEntryCounter, init=False)
    _late_writers: LateWriters = field(default_factory=LateWriters, init=False)
    _floors: FloorWriter = field(init=False)
    # With this many dead entries, the backlog is counted to see whether an epoch should start.
    _dead_entries_for_next_try: int = field(default=0, init=False)
    # Whether the closed epoch has too many rows to move; None if they haven't been counted.
    _is_backlog_long: bool | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        """Set the initial counts."""
        self._floors = FloorWriter(claims_per_epoch=self.claims_per_epoch)
        self._dead_entries_for_next_try = self.claims_per_epoch

    @property
    def has_late_writers(self) -> bool:
        """Whether an open transaction may still write into a closed epoch."""
        return self._late_writers.has_work_left

    def step(
        self, connection: psycopg.Connection[Any], epochs: Epochs, *, batch_size: int
    ) -> list[JobId]:
        """Start an epoch if due; move a batch of old rows or keep them all. Return moved ids."""
        if not self._floors.is_known(epochs):
            # Another process has been in charge, and any open transaction may write into an epoch
            # that it closed. So scan all epochs (from 0) now, and again as those transactions end.
            self._floors.adopt(epochs)
            self._late_writers.note_closed(connection, epoch=0)
            self._late_writers.recheck(epoch=0)
        newest = self._start_epoch_if_due(connection, epochs)
        has_closed_epoch = epochs.epoch_low < newest
        if has_closed_epoch and self._is_too_long_to_move(connection, epochs):
            self._floors.write(connection, epochs, epoch=newest)
            raise_epoch_low(connection, epoch=newest)
            self._is_backlog_long = None
            return []
        self._floors.step(connection, epochs)
        return self._move_rows(connection, epochs, newest, batch_size)

    def _start_epoch_if_due(self, connection: psycopg.Connection[Any], epochs: Epochs) -> int:
        """Start an epoch if one is due; return the newest."""
        dead_entries = self._dead_entries.count(epochs)
        if epochs.epoch_low < epochs.epoch or dead_entries < self._dead_entries_for_next_try:
            return epochs.epoch
        # Moving the backlog is worthwhile only if it has fewer rows than there are dead entries.
        is_backlog_long = count_pending(connection, limit=dead_entries) >= dead_entries
        if is_backlog_long and not self._is_worth_keeping(epochs, dead_entries):
            # Counting has a cost too, so wait for 50% more dead entries before the next try.
            self._dead_entries_for_next_try = dead_entries * 3 // 2
            return epochs.epoch
        newest = move_epoch(connection)
        self._late_writers.note_closed(connection, epochs.epoch)
        self._dead_entries.restart(epochs)
        self._is_backlog_long = is_backlog_long
        self._dead_entries_for_next_try = self.claims_per_epoch
        return newest

    def _is_worth_keeping(self, epochs: Epochs, dead_entries: int) -> bool:
        """Return whether another epoch may be kept, and has enough dead entries to justify it."""
        needed = self.claims_per_epoch * _KEEP_FACTOR**epochs.kept
        return epochs.kept < MAX_KEPT and dead_entries >= needed

    def _is_too_long_to_move(self, connection: psycopg.Connection[Any], epochs: Epochs) -> bool:
        """Return whether the closed epoch has so many rows that it has to be kept."""
        if self._is_backlog_long is None:
            # Another process has closed the epoch, so its dead entries are unknown here. Compare
            # the backlog with the fewest that start an epoch.
            limit = self.claims_per_epoch
            self._is_backlog_long = (
                epochs.kept < MAX_KEPT and count_pending(connection, limit=limit) >= limit
            )
        return self._is_backlog_long

    def _move_rows(
        self,
        connection: psycopg.Connection[Any],
        epochs: Epochs,
        newest: int,
        batch_size: int,
    ) -> list[JobId]:
        """Move a batch of rows to the newest epoch, and return their ids.

        Once the closed epochs are empty, raise ``epoch_low``, so that claims skip them.
        """
        oldest = min([epochs.epoch_low, *self._late_writers.take_epochs_to_scan(connection)])
        # The result is a list of ids that also knows which rows the scan had to skip.
        moved = restamp_pending(connection, limit=batch_size, from_epoch=oldest)
        is_full = len(moved) >= batch_size
        # If rows may remain where claims don't scan in full, search from there again next time.
        if moved.may_have_left_rows(below=epochs.epoch_low):
            self._late_writers.recheck(oldest)
        has_emptied_closed_epoch = epochs.epoch_low < newest and not is_full
        if has_emptied_closed_epoch and raise_epoch_low(connection, epoch=newest):
            self._is_backlog_long = None
        return moved
