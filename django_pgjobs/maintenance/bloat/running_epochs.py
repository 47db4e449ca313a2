"""Epochs of running rows: there are few, so a new epoch always moves them all."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import psycopg

from ...store.execute import JobId
from ...store.maintenance.epochs import (
    Epochs,
    list_claims,
    move_running_epoch,
    raise_running_epoch_low,
    restamp_running,
)
from .horizon import Age


@dataclass(slots=True, kw_only=True)
class RunningEpochs:
    """Starts new epochs of running rows, and moves the rows of old ones.

    Tenant caps count running rows from the lowest epoch up, and would miss a row below it. So the
    lowest epoch is only raised after every claim that may have read an older one has ended.
    """

    claims_per_epoch: int
    _age: Age = field(default_factory=Age, init=False)
    _claims: frozenset[str] | None = field(default=None, init=False)

    def step(
        self, connection: psycopg.Connection[Any], epochs: Epochs, *, batch_size: int
    ) -> list[JobId]:
        """Start an epoch if one is due, then move one batch of rows. Return their ids."""
        newest, lowest = epochs.running_epoch, epochs.running_epoch_low
        if self._claims is None:
            # Another process may have left rows in any epoch.
            self._claims = list_claims(connection)
            lowest = 0
        if self._age.claims(epochs) >= self.claims_per_epoch and lowest == newest:
            newest = move_running_epoch(connection)
            self._claims = list_claims(connection)
            self._age.restart(epochs)
        moved = restamp_running(connection, limit=batch_size, from_epoch=lowest)
        if epochs.running_epoch_low < newest and len(moved) < batch_size:
            self._claims &= list_claims(connection)
            if not self._claims:
                raise_running_epoch_low(connection, epoch=newest)
        return moved
