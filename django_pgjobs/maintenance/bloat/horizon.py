"""Count the dead index entries that pile up while something holds back vacuum.

Vacuum can't remove a row that an open transaction may still need. The oldest such transaction id
is PostgreSQL's *xmin horizon*. Each claim leaves dead entries, so the claims since the horizon got
stuck are an estimate of their number.

An ``Epochs`` is one reading of the horizon (``oldest_xid``), of the next transaction id
(``next_xid``) and of the total number of claims.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from ...store.maintenance.epochs import Epochs


@dataclass(slots=True)
class DeadEntryCounter:
    """Counts the claims whose dead rows vacuum cannot remove."""

    _start: Epochs | None = field(default=None, init=False)

    def count(self, now: Epochs) -> int:
        """Return the count, after restarting it if vacuum is able to remove the rows."""
        if self._start is None or not _is_held_back_since(self._start, now):
            self.restart(now)
            return 0
        return now.claims - self._start.claims

    def is_vacuum_held_back(self, now: Epochs) -> bool:
        """Return whether vacuum has been held back ever since the count started."""
        return self._start is not None and _is_held_back_since(self._start, now)

    def restart(self, now: Epochs) -> None:
        """Restart the count at ``now``."""
        self._start = now


def _is_held_back_since(start: Epochs, now: Epochs) -> bool:
    """Return whether something older than the reading ``start`` still holds back vacuum."""
    return now.oldest_xid <= start.next_xid and now.claims >= start.claims
