"""Client-side response timeout: close a connection whose server doesn't respond.

``statement_timeout`` ends a slow statement, and TCP keepalives detect a dead peer. Neither helps
with a peer that is alive but stuck: a stopped process, a frozen disk, or a proxy that has lost
track of the connection. So the connection is closed when a response takes too long, and reopened.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import cached_property
from time import monotonic
from typing import Any, TypeVar

import psycopg

from .placeholders import NumberedCursor

Answer = TypeVar("Answer")


class BoundedConnection(psycopg.Connection[Any]):
    """A connection that is closed when the server does not answer in time.

    Attributes:
        response_timeout: seconds to wait for a response.
    """

    response_timeout: float

    @cached_property
    def idle_cursors(self) -> dict[str, NumberedCursor]:
        """A reusable cursor per statement, which saves looking up the type adapters again."""
        return {}

    @cached_property
    def pipelined(self) -> dict[tuple[bytes, Any], bytes]:
        """The prepared statements of pipelines.py: their names, by SQL and parameter types."""
        return {}

    def wait(self, gen: Generator[Any, Any, Answer], *args: Any, **options: Any) -> Answer:
        """As in psycopg, with a timeout.

        Raises:
            psycopg.OperationalError: the server did not respond in time.
        """
        return super().wait(bounded(self, gen, self.response_timeout), *args, **options)


def bounded(
    connection: psycopg.Connection[Any],
    gen: Generator[Any, Any, Answer],
    seconds: float,
    is_lost: Callable[[], bool] = lambda: True,
) -> Generator[Any, Any, Answer]:
    """Wrap a wait of psycopg. Call ``is_lost`` at intervals, and close the connection if it is."""
    started = checked = monotonic()
    try:
        wanted = next(gen)
        while True:
            # Not ready: psycopg polls with a short timeout, so that it can be interrupted.
            ready = yield wanted
            if ready:
                checked = monotonic()
            elif monotonic() > checked + seconds:
                if is_lost():
                    connection.close()
                    raise psycopg.OperationalError(
                        f"the server has not responded for {monotonic() - started:.0f} seconds"
                    )
                checked = monotonic()
            wanted = gen.send(ready)
    except StopIteration as end:
        answer: Answer = end.value
        return answer
