"""xmin horizon: detect that something holds back vacuum, and count the claims since then.

The horizon is the oldest transaction id that any session may still need. It is *pinned* while it
doesn't advance. Each ``Epochs`` is one reading of the horizon and of the total number of claims.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from ...store.maintenance.epochs import Epochs


@dataclass(slots=True)
class Age:
    """Counts the claims whose dead rows vacuum cannot remove."""

    _start: Epochs | None = field(default=None, init=False)

    def claims(self, now: Epochs) -> int:
        """Return the count, after restarting it if vacuum is able to remove the rows."""
        if self._start is None or not is_pinned(self._start, now):
            self.restart(now)
            return 0
        return now.claims - self._start.claims

    def is_pinned(self, now: Epochs) -> bool:
        """Return whether vacuum has been held back ever since the count started."""
        return self._start is not None and is_pinned(self._start, now)

    def restart(self, now: Epochs) -> None:
        """Restart the count at ``now``."""
        self._start = now


def is_pinned(start: Epochs, now: Epochs) -> bool:
    """Return whether something older than the reading ``start`` still holds back vacuum."""
    return now.oldest_xid <= start.next_xid and now.claims >= start.claims
