"""xmin horizon: detect that something holds back vacuum, and count the claims since then."""

from __future__ import annotations

from dataclasses import dataclass, field

from ..store.maintenance.epochs import Epochs


@dataclass(slots=True)
class Age:
    """Counts the claims whose dead rows vacuum cannot remove."""

    _begun: Epochs | None = field(default=None, init=False)

    def claims(self, now: Epochs) -> int:
        """Return the number of claims; restart the count where vacuum can remove their rows."""
        if self._begun is None or not is_pinned(self._begun, now):
            self.restart(now)
            return 0
        return now.claims - self._begun.claims

    def is_pinned(self, now: Epochs) -> bool:
        """Return whether vacuum is still held back since the count began."""
        return self._begun is not None and is_pinned(self._begun, now)

    def restart(self, now: Epochs) -> None:
        """Count from ``now`` on."""
        self._begun = now


def is_pinned(begun: Epochs, now: Epochs) -> bool:
    """Return whether something older than ``begun`` still holds back vacuum.

    Args:
        begun: as read when the count began.
        now: as read now.
    """
    return now.oldest_xid <= begun.next_xid and now.claims >= begun.claims
