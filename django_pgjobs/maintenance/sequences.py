"""Advance sequences that are behind their rows, so that no job gets the id of another."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg

from ..store.maintenance.sequences import advance_sequences
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")


@dataclass(frozen=True, slots=True, kw_only=True)
class SequenceKeeper:
    """Repairs a database whose rows were copied without its sequences."""

    interval: timedelta = timedelta(minutes=1)
    name: str = "sequences"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Advance the sequences that lag."""
        if advanced := advance_sequences(connection):
            logger.warning("sequences were behind the rows, and were advanced: %s", advanced)
        return Report(touched=advanced)
