"""Let a thread that only runs an occasional short statement use another thread's session.

That saves a database connection. The owner of a session offers it with ``lending``, and the other
thread asks for it with ``borrow_instead_of``.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import psycopg

from .sessions import Session

#: Seconds that a borrower waits for the lender's statement, before it connects by itself.
_LONGEST_WAIT: Final = 0.5

#: The sessions on offer, by process id and alias, so that a forked child can't use its parent's.
_offered: Final[dict[tuple[int, str], Session]] = {}


@contextmanager
def lending(session: Session) -> Iterator[None]:
    """Offer a session during a block, and then close it. Hold its ``lock`` for each use."""
    key = os.getpid(), session.alias
    _offered[key] = session
    try:
        yield
    finally:
        if _offered.get(key) is session:
            _offered.pop(key, None)
        session.close()


@contextmanager
def borrow_instead_of(session: Session) -> Iterator[psycopg.Connection[Any]]:
    """Borrow the session that is offered for the same alias, and close ``session``.

    If none is offered, or it stays busy, use ``session`` after all.
    """
    key = os.getpid(), session.alias
    lent = _offered.get(key)
    if lent is not None and lent.lock.acquire(timeout=_LONGEST_WAIT):
        try:
            # If the offer has ended meanwhile, nothing would close the session again.
            if _offered.get(key) is lent:
                session.close()
                yield lent.connection
                return
        except psycopg.Error as error:
            lent.note_error(error)
            raise
        finally:
            lent.lock.release()
    yield session.connection
