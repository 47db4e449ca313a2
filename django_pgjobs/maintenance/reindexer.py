"""Reindexer: rebuild bloated indexes with REINDEX CONCURRENTLY, and remove invalid leftovers."""

from __future__ import annotations

import logging
import threading
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

import psycopg

from ..store.connections.sessions import Session
from ..store.maintenance.indexes import UnfitIndex, list_unfit_indexes, repair_index
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")

#: How long it waits for others. Nobody waits for it but vacuum.
LOCK_TIMEOUT: Final = timedelta(seconds=30)

#: Of a statement: a table of a million jobs takes seconds, and a slow disk longer.
STATEMENT_TIMEOUT: Final = timedelta(hours=1)

#: An index is not built again until it has so many times the size that it had afterwards.
_GROWTH: Final = 2


@dataclass(slots=True, kw_only=True)
class Reindexer:
    """Builds one index at a time again, in a thread of its own: the other services go on.

    The server finishes an index also when this process ends meanwhile. What it could not finish is
    invalid, and removed in the next run.

    Args:
        session: a connection of its own, used only while there is something to do.
        least_bytes: smaller indexes are left alone.
        entry_bytes: more than this for each entry is bloat; ours need 40 to 80 when they are new.
        longest: nothing is begun while a transaction has been open for longer.
        interval: between two runs.
    """

    session: Session
    least_bytes: int = 64 * 2**20
    entry_bytes: int = 250
    longest: timedelta = timedelta(minutes=1)
    interval: timedelta = timedelta(minutes=10)
    name: str = "reindexer"
    _thread: threading.Thread | None = field(default=None, init=False)
    _sizes: dict[str, int] = field(default_factory=dict, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Begin to mend the index that needs it most, unless one is being mended."""
        if self._thread is not None and self._thread.is_alive():
            return Report()
        unfit = list_unfit_indexes(
            connection,
            least_bytes=self.least_bytes,
            entry_bytes=self.entry_bytes,
            longest=self.longest,
        )
        index = next((index for index in unfit if self._is_due(index)), None)
        if index is None:
            return Report()
        self._thread = threading.Thread(
            target=self._mend, args=(index,), name="pgjobs-reindexer", daemon=True
        )
        self._thread.start()
        return Report(touched=[index.name])

    def wait(self) -> None:
        """Return when no index is being mended."""
        if self._thread is not None:
            self._thread.join()

    def _is_due(self, index: UnfitIndex) -> bool:
        # Long keys need more than entry_bytes: building would not help.
        return not index.is_valid or index.bytes >= _GROWTH * self._sizes.get(index.name, 0)

    def _mend(self, index: UnfitIndex) -> None:
        try:
            size = repair_index(self.session.connection, index, lock_timeout=LOCK_TIMEOUT)
        except psycopg.Error as error:
            reason = str(error).partition("\n")[0]
            logger.warning("index not mended, will retry: index=%s %s", index.name, reason)
        else:
            self._sizes[index.name] = size
            logger.info(
                "index mended: index=%s bytes_before=%s bytes=%s", index.name, index.bytes, size
            )
        finally:
            self.session.close()
