"""Advance sequences that lag behind their tables, so that no job id is issued twice."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg

from ..store.maintenance.restores import advance_sequences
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
            logger.warning("Advanced sequences that lagged behind their tables: %s", advanced)
        return Report(touched=advanced)
