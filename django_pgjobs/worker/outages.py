"""Database outages: how long to back off, and how to tell one from a bad row."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Final

import psycopg

from ..adapters.psycopg import has_ended_connection
from ..store.connections.outage_log import describe
from ..store.connections.sessions import Session
from ..store.execute import Executor

#: Longest pause after a database error, in seconds.
LONGEST_PAUSE: Final = 5.0

#: Longest pause before a dead process is restarted, in seconds.
LONGEST_RESTART_PAUSE: Final = 30.0

#: How often in a row a write may end a working connection before its rows are blamed.
_MAX_STRIKES: Final = 8


@dataclass(slots=True)
class PoisonRowDetector:
    """Detects a write that fails because of its rows, although that looks like an outage.

    A row can end the connection every time it is written, for example by crashing a trigger. If
    that were retried like an outage, the rows behind it would never be written.

    A *strike* is a write that has ended its connection. After one, each retry first calls
    ``control``, which makes the same write with no rows. If that fails too, it is an outage, and
    the count goes back to one. After ``_MAX_STRIKES`` strikes in a row, the rows are to blame.
    """

    session: Session
    control: Callable[[Executor], object]
    _strikes: int = field(default=0, init=False)

    @contextmanager
    def watch(self) -> Iterator[None]:
        """Run a write, and raise ``DataError`` once its rows are to blame."""
        # A failure to connect keeps the count, because the rows may have crashed the server.
        connection = self.session.connection
        strikes = self._strikes
        if strikes:
            try:
                self.control(connection)
            except BaseException:
                # It is an outage. Keep one strike, so that the next try calls the control again.
                self._strikes = 1
                raise
        # Any result but another strike ends the series.
        self._strikes = 0
        try:
            yield
        except psycopg.Error as error:
            # A full disk is an outage too, but the control needs no space and wouldn't show it.
            if has_ended_connection(error) and not isinstance(error, psycopg.errors.DiskFull):
                if strikes + 1 == _MAX_STRIKES:
                    message = f"writing it keeps ending the connection: {describe(error)}"
                    raise psycopg.DataError(message) from error
                self._strikes = strikes + 1
            raise


def choose_backoff_seconds(
    failures: int, random: Random, *, first: float = 0.1, longest: float = LONGEST_PAUSE
) -> float:
    """Return the seconds to wait before a retry: exponential backoff with jitter.

    The ceiling is ``first`` after one failure, and doubles with each further one to ``longest``.
    """
    ceiling = min(longest, first * 2.0 ** min(failures - 1, 10))
    return ceiling * (0.5 + random.random() / 2)


def pause_before_restart(failures: int, random: Random) -> float:
    """Return the seconds to wait before restarting a process. Zero after a healthy run."""
    if failures == 0:
        return 0.0
    return choose_backoff_seconds(failures, random, first=0.5, longest=LONGEST_RESTART_PAUSE)
