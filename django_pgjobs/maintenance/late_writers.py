"""Late writers: open transactions that may still write rows into an epoch that is over."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from ..store.maintenance.epochs import list_writers


@dataclass(slots=True)
class _Closing:
    """An epoch that is over, and the transactions that may still write into it or older ones."""

    epoch: int
    writers: frozenset[str]


@dataclass(slots=True)
class LateWriters:
    """Finds the old epochs that may have got new rows.

    An old epoch is full of dead entries and expensive to scan, so that is done only when a
    transaction has ended that may have written into it.
    """

    _closings: list[_Closing] = field(default_factory=list, init=False)

    def close(self, connection: psycopg.Connection[Any], epoch: int) -> None:
        """Record the transactions that may still write into ``epoch``, which is over."""
        writers = list_writers(connection)
        if writers:
            self._closings.append(_Closing(epoch=epoch, writers=writers))

    def recheck(self, epoch: int) -> None:
        """Return ``epoch`` from the next call of ``written`` in any case."""
        self._closings.append(_Closing(epoch=epoch, writers=_ENDED))

    def written(self, connection: psycopg.Connection[Any]) -> list[int]:
        """Return the epochs into which a transaction that has ended may have written."""
        if not self._closings:
            return []
        writers = list_writers(connection)
        written = []
        for closing in self._closings:
            remaining = closing.writers & writers
            if remaining != closing.writers:
                written.append(closing.epoch)
            closing.writers = remaining
        self._closings = [closing for closing in self._closings if closing.writers]
        return written


#: The id of no transaction: it counts as one that has just ended.
_ENDED: Final = frozenset({"ended"})
