"""Delete the files of large arguments that have outlived the history."""

from __future__ import annotations

import logging
import threading
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Any, Final

import psycopg
from django.db import connections

from ..definitions.files import delete_files
from ..exceptions import OperationError, StorageUnavailable
from ..operations.privacy.sweeping import find_expired_files
from ..store.maintenance.sweeps import claim_file_sweep
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")

#: The time between two sweeps, whichever processes run them. Each may read every job.
_SWEEP_EVERY: Final = timedelta(days=1)


@dataclass(slots=True, kw_only=True)
class FileSweeper:
    """Sweeps the storage daily, in a separate thread so that other services keep running.

    A sweep that fails, or whose process exits, leaves the remaining files to the next day's.

    Args:
        retention: unused files are kept for this long, because a backup may refer to them.
        longest_wait: how long a single run of maintenance waits for its sweep.
    """

    retention: timedelta
    longest_wait: timedelta = timedelta(minutes=5)
    interval: timedelta = timedelta(minutes=10)
    name: str = "file sweeper"
    _thread: threading.Thread | None = field(default=None, init=False)
    _wait_until: float = field(default=0.0, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Start a sweep if one is due, unless the last one is still in progress."""
        if self._thread is None or not self._thread.is_alive():
            if not claim_file_sweep(connection, every=_SWEEP_EVERY):
                return Report()
            self._wait_until = monotonic() + self.longest_wait.total_seconds()
            self._thread = threading.Thread(target=self._sweep, name="pgjobs-sweeper", daemon=True)
            self._thread.start()
        return Report(is_waiting=monotonic() < self._wait_until)

    def _sweep(self) -> None:
        try:
            if names := self._find_files():
                delete_files(names)
                logger.info("unused argument files deleted: count=%s", len(names))
        except (OperationError, StorageUnavailable) as error:
            logger.warning("The sweep of argument files failed, will retry tomorrow: %s", error)
        except Exception:
            logger.exception("The maintenance service %r failed", self.name)

    def _find_files(self) -> set[str]:
        try:
            return find_expired_files(self.retention)
        finally:
            # Deleting may take long, and handlers may need every connection of Django's pool.
            connections.close_all()
