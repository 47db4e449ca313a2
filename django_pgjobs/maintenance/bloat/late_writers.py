"""Late writers: open transactions that may still write rows into a closed epoch."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from ...store.maintenance.epochs import list_writers


@dataclass(slots=True)
class _Closing:
    """A closed epoch, and the transactions that may still write into it or into older ones."""

    epoch: int
    writers: frozenset[str]


@dataclass(slots=True)
class LateWriters:
    """Finds the old epochs that may have received new rows.

    An old epoch is full of dead entries and expensive to scan, so it is only scanned after the end
    of a transaction that may have written into it.
    """

    _closings: list[_Closing] = field(default_factory=list, init=False)

    def __bool__(self) -> bool:
        return bool(self._closings)

    def close(self, connection: psycopg.Connection[Any], epoch: int) -> None:
        """Record the transactions that may still write into ``epoch``, which has just closed."""
        writers = list_writers(connection)
        if writers:
            self._closings.append(_Closing(epoch=epoch, writers=writers))

    def recheck(self, epoch: int) -> None:
        """Make the next call of ``written`` return ``epoch`` unconditionally."""
        self._closings.append(_Closing(epoch=epoch, writers=_ENDED))

    def written(self, connection: psycopg.Connection[Any]) -> list[int]:
        """Return the epochs that may have been written by transactions that have now ended."""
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


#: An id that matches no transaction, and so looks like one that has just ended.
_ENDED: Final = frozenset({"ended"})
