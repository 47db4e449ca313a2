"""Epochs of pending rows: move a short backlog to the new epoch, keep a long one behind floors."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from ...store.execute import JobId
from ...store.maintenance.epochs import Epochs, move_epoch, raise_epoch_low, restamp_pending
from ...store.monitoring.queues import count_pending
from .floors import FloorWriter
from .horizon import Age
from .late_writers import LateWriters

#: Maximum number of kept epochs. Each costs a claim one extra index probe per tenant.
MAX_KEPT: Final = 8

#: Each additional kept epoch requires this many times as many claims as the previous one, so that
#: there are only a few, however long the backlog grows.
_GROWTH: Final = 4


@dataclass(slots=True, kw_only=True)
class PendingEpochs:
    """Starts new epochs of pending rows, and moves or keeps the rows of old ones.

    If fewer rows remain than have been claimed, they are moved, which costs less than the claims
    did. Otherwise they stay and the old epoch is kept: claims start at its floors.

    A process that has just started has no record of earlier moves, and scans all epochs.
    """

    claims_per_epoch: int
    _age: Age = field(default_factory=Age, init=False)
    _late: LateWriters = field(default_factory=LateWriters, init=False)
    _floors: FloorWriter = field(init=False)
    _count_at: int = field(default=0, init=False)
    _is_long: bool | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        """Set the initial counts."""
        self._floors = FloorWriter(claims_per_epoch=self.claims_per_epoch)
        self._count_at = self.claims_per_epoch

    @property
    def has_late_writers(self) -> bool:
        """Whether an open transaction may still write into a closed epoch."""
        return bool(self._late)

    def step(
        self, connection: psycopg.Connection[Any], epochs: Epochs, *, batch_size: int
    ) -> list[JobId]:
        """Start an epoch if due; move a batch of old rows or keep them all. Return moved ids."""
        if not self._floors.is_known(epochs):
            # Another process has moved epochs, and any open transaction may predate those moves.
            self._floors.adopt(epochs)
            self._late.close(connection, 0)
            self._late.recheck(0)
        newest = self._move(connection, epochs)
        if epochs.epoch_low < newest and self._must_keep(connection, epochs):
            self._floors.write(connection, epochs, epoch=newest)
            raise_epoch_low(connection, epoch=newest)
            self._is_long = None
            return []
        self._floors.step(connection, epochs)
        return self._restamp(connection, epochs, newest, batch_size)

    def _move(self, connection: psycopg.Connection[Any], epochs: Epochs) -> int:
        """Start an epoch if one is due; return the newest."""
        claims = self._age.claims(epochs)
        if epochs.epoch_low < epochs.epoch or claims < self._count_at:
            return epochs.epoch
        is_long = count_pending(connection, limit=claims) >= claims
        if is_long and not self._may_keep(epochs, claims):
            # Counting has a cost too, so wait for 50% more claims before counting again.
            self._count_at = claims * 3 // 2
            return epochs.epoch
        newest = move_epoch(connection)
        self._late.close(connection, epochs.epoch)
        self._age.restart(epochs)
        self._is_long, self._count_at = is_long, self.claims_per_epoch
        return newest

    def _may_keep(self, epochs: Epochs, claims: int) -> bool:
        return epochs.kept < MAX_KEPT and claims >= self.claims_per_epoch * _GROWTH**epochs.kept

    def _must_keep(self, connection: psycopg.Connection[Any], epochs: Epochs) -> bool:
        if self._is_long is None:
            # Another process started this epoch.
            limit = self.claims_per_epoch
            self._is_long = (
                epochs.kept < MAX_KEPT and count_pending(connection, limit=limit) >= limit
            )
        return self._is_long

    def _restamp(
        self,
        connection: psycopg.Connection[Any],
        epochs: Epochs,
        newest: int,
        batch_size: int,
    ) -> list[JobId]:
        oldest = min([epochs.epoch_low, *self._late.written(connection)])
        moved = restamp_pending(connection, limit=batch_size, from_epoch=oldest)
        is_full = len(moved) >= batch_size
        if is_full and oldest < epochs.epoch_low:
            self._late.recheck(oldest)
        if epochs.epoch_low < newest and not is_full and raise_epoch_low(connection, epoch=newest):
            self._is_long = None
        return moved
