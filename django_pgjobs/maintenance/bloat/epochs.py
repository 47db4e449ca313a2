"""Index bloat: new epochs let claims skip dead index entries while something holds back vacuum.

A long-running transaction prevents vacuum from removing dead rows, so their entries pile up at the
front of every index of jobs_active. A new epoch lets claims start after them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from math import inf
from typing import Any, Final

import psycopg

from ...store.maintenance.epochs import Epochs, read_epochs
from ..service import Report
from .pending_epochs import PendingEpochs
from .running_epochs import RunningEpochs
from .waiting_floor import NO_FLOOR, WaitingFloor

#: Start a new epoch after this many claims whose dead rows vacuum cannot remove.
CLAIMS_PER_EPOCH: Final = 8_000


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
        """Reset the counts."""
        self._running = RunningEpochs(claims_per_epoch=self.claims_per_epoch)
        self._pending = PendingEpochs(claims_per_epoch=self.claims_per_epoch)
        self._waiting = WaitingFloor(claims_per_epoch=self.claims_per_epoch)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Start new epochs if they are due, then move one batch of rows out of old ones."""
        epochs = read_epochs(connection)
        if self._positions is not None and self._positions != _positions_of(epochs):
            self.__post_init__()
        running = self._running.step(connection, epochs, batch_size=batch_size)
        pending = self._pending.step(connection, epochs, batch_size=batch_size)
        self._waiting.step(connection, epochs)
        after = read_epochs(connection)
        self._positions = _positions_of(after)
        # These wait for the end of a transaction, which the lookout cannot see.
        is_unsettled = (
            after.epoch_low < after.epoch
            or after.running_epoch_low < after.running_epoch
            or after.waiting_floor > NO_FLOOR
            or self._waiting.is_rising
            or self._pending.has_late_writers
        )
        return Report(
            touched=[*running, *pending],
            is_full=batch_size in {len(running), len(pending)},
            max_sleep=0 if is_unsettled else inf,
        )


def _positions_of(epochs: Epochs) -> tuple[int, ...]:
    """Return the positions of all epochs and floors, to detect that another process moved one."""
    return (
        epochs.epoch,
        epochs.epoch_low,
        epochs.running_epoch,
        epochs.running_epoch_low,
        epochs.floors,
        epochs.waiting_floor,
    )
