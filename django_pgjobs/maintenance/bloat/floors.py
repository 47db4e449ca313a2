"""Claim floors: where the live rows of each kept epoch start, so that claims skip dead entries."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import psycopg

from ...store.maintenance.epochs import Epochs, prune_floors, use_floors, write_floors


@dataclass(slots=True, kw_only=True)
class FloorWriter:
    """Rewrites the floors of kept epochs, often enough that claims scan few dead entries."""

    claims_per_epoch: int
    _generation: int | None = field(default=None, init=False)
    _forget_from: int = field(default=0, init=False)
    _count: int = field(default=0, init=False)
    _written_at: int = field(default=0, init=False)
    _seen: int = field(default=0, init=False)

    def is_known(self, epochs: Epochs) -> bool:
        """Return False if another process wrote the floors that claims are using."""
        return self._generation == epochs.floors

    def adopt(self, epochs: Epochs) -> None:
        """Continue with the floors of another process."""
        self._generation = epochs.floors

    def write(self, connection: psycopg.Connection[Any], epochs: Epochs, *, epoch: int) -> None:
        """Write the floors of all kept epochs, and keep those before ``epoch``."""
        written = write_floors(connection, epoch=epoch)
        self._generation = use_floors(connection, generation=written.generation)
        self._count = written.floors
        self._written_at = epochs.claims

    def step(self, connection: psycopg.Connection[Any], epochs: Epochs) -> None:
        """Write the floors when they are due, and delete old ones."""
        if epochs.kept and self._is_due(epochs):
            self.write(connection, epochs, epoch=epochs.epoch_low)
            prune_floors(connection, from_generation=self._forget_from)
            self._forget_from = self._generation or 0
        self._seen = epochs.claims

    def _is_due(self, epochs: Epochs) -> bool:
        claims = epochs.claims - self._written_at
        # Many tenants mean many floors to write and few dead entries behind each, so wait longer.
        if claims >= max(self.claims_per_epoch, 2 * self._count):
            return True
        # Write once more when claims have stopped, to drop the epochs that have become empty.
        return claims > 0 and epochs.claims == self._seen
