"""Delete the expired results of Celery tasks, and the old messages of the bus."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg

from ..store.celery.bus import prune_bus
from ..store.celery.results import prune_chords, prune_results
from .service import Report

#: Maximum number of chords in one step. Each may have thousands of members.
_MAX_CHORDS: Final = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultPruner:
    """Deletes expired results, and the chords that expired before their last member returned."""

    interval: timedelta = timedelta(minutes=1)
    name: str = "celery_results"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Remove one batch of each."""
        results = prune_results(connection, limit=batch_size)
        chords = prune_chords(connection, limit=_MAX_CHORDS)
        messages = prune_bus(connection, limit=batch_size)
        return Report(is_full=max(results, messages) >= batch_size or chords >= _MAX_CHORDS)
