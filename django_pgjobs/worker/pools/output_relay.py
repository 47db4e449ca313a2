"""Output relay: pass a handler's text from a child process to its worker, which stores it."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from itertools import count
from typing import Final

from ...definitions.attempts.output import FLUSH_WITHIN, Output, Section
from ...definitions.attempts.timeouts import uninterruptible
from .messages import OutputMessage

#: Shared by all attempts, because a late confirmation can arrive during the next one.
_flushes: Final = count()


class OutputRelay:
    """The ``OutputSink`` of one attempt in a child process."""

    def __init__(self, send: Callable[[OutputMessage], None]) -> None:
        self._send = send
        self._queued: deque[tuple[Section, str]] = deque()
        self._lock = threading.Lock()
        self._stored: dict[int, threading.Event] = {}
        self._is_closed = False

    def add(self, output: Output, section: Section, text: str) -> None:
        """Queue text."""
        self._queued.append((section, text))

    @uninterruptible
    def flush(self) -> bool:
        """Send the queued text, and wait for the worker to confirm that it is stored."""
        number = next(_flushes)
        is_stored = self._stored[number] = threading.Event()
        self.send_queued(flush=number)
        return is_stored.wait(FLUSH_WITHIN)

    def confirm(self, flush: int) -> None:
        """End the wait of a flush."""
        if is_stored := self._stored.pop(flush, None):
            is_stored.set()

    def send_queued(self, *, flush: int | None = None, is_last: bool = False) -> None:
        """Send the queued text. Nothing follows the last, or the next job would get it."""
        with self._lock:
            writes = [self._queued.popleft() for _ in range(len(self._queued))]
            if (writes or flush is not None) and not self._is_closed:
                self._send(OutputMessage(writes, flush))
            self._is_closed |= is_last
