"""Reindexer: rebuild bloated indexes with REINDEX CONCURRENTLY, and remove invalid leftovers."""

from __future__ import annotations

import logging
import threading
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

import psycopg

from ...store.connections.sessions import Session
from ...store.connections.stateless import is_stateless
from ...store.maintenance.indexes import UnfitIndex, list_unfit_indexes, repair_index
from ..service import Report

logger = logging.getLogger("django_pgjobs.maintenance")

#: How long a rebuild waits for other transactions. It blocks nothing but vacuum meanwhile.
LOCK_TIMEOUT: Final = timedelta(seconds=30)

#: The timeout of a rebuild. A table with a million jobs takes seconds, but longer on a slow disk.
STATEMENT_TIMEOUT: Final = timedelta(hours=1)

#: An index is only rebuilt again once it has grown by this factor since its last rebuild.
_GROWTH: Final = 2


@dataclass(slots=True, kw_only=True)
class Reindexer:
    """Rebuilds one index at a time, in a separate thread so that other services keep running.

    The server completes a rebuild even if this process exits meanwhile. A failed rebuild leaves an
    invalid index behind, which the next run removes.

    Args:
        session: a dedicated connection, open only during a rebuild.
        least_bytes: smaller indexes are ignored.
        entry_bytes: more bytes per entry count as bloat. Our indexes need 40 to 80 when new.
        longest: no rebuild starts while a transaction has been open for longer than this.
    """

    session: Session
    least_bytes: int = 64 * 2**20
    entry_bytes: int = 250
    longest: timedelta = timedelta(minutes=1)
    interval: timedelta = timedelta(minutes=10)
    name: str = "reindexer"
    _thread: threading.Thread | None = field(default=None, init=False)
    #: The size of each index after this process last rebuilt it, by name.
    _sizes: dict[str, int] = field(default_factory=dict, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Start rebuilding the index that needs it most, unless a rebuild is in progress."""
        # Don't rebuild behind a transaction pooler. A rebuild can't run in a transaction, so its
        # timeouts are set on the session, and would pass to the pooler's other clients.
        if is_stateless(connection) or (self._thread is not None and self._thread.is_alive()):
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
            target=self._rebuild, args=(index,), name="pgjobs-reindexer", daemon=True
        )
        self._thread.start()
        return Report(touched=[index.name])

    def wait(self) -> None:
        """Wait for the current rebuild, if there is one."""
        if self._thread is not None:
            self._thread.join()

    def _is_due(self, index: UnfitIndex) -> bool:
        """Return whether an index is invalid, or has grown enough since its last rebuild."""
        # An index with long keys exceeds entry_bytes even when new, so a rebuild would not help.
        return not index.is_valid or index.bytes >= _GROWTH * self._sizes.get(index.name, 0)

    def _rebuild(self, index: UnfitIndex) -> None:
        try:
            if is_stateless(self.session.connection):
                return
            size = repair_index(self.session.connection, index, lock_timeout=LOCK_TIMEOUT)
        except psycopg.Error as error:
            reason = str(error).partition("\n")[0]
            logger.warning("index rebuild failed, will retry: index=%s %s", index.name, reason)
        else:
            self._sizes[index.name] = size
            logger.info(
                "index rebuilt: index=%s bytes_before=%s bytes=%s", index.name, index.bytes, size
            )
        finally:
            self.session.close()
