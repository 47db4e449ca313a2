"""Service thread: the loop that claimer, finisher, heartbeat and listener have in common.

Each is a thread that takes one step after another on a database session of its own. The loop adds
what all of them need: back-off while the database fails, a progress counter for the watchdog, and
the end of the session.
"""

from __future__ import annotations

import logging
import threading
from datetime import timedelta
from random import Random
from typing import Final

import psycopg

from ..conf import get_settings
from ..store.connections.sessions import Session
from .outages import LONGEST_PAUSE, Outage, describe, pause_after
from .watchdog import StallDetector, VitalThread

logger = logging.getLogger("django_pgjobs.worker")


class ServiceThread:
    """A thread that takes steps until it is stopped.

    A step that raises a database error is taken again after a pause, so it must be safe to repeat.
    Any other error ends the thread, and with it the worker.

    Args:
        name: of the thread.
        session: its database connection; closed at the end.
        complaint: what to log when a step fails.
        random: source of jitter.
        stopping: ends the loop when set; None for an event of its own.
        longest_pause: between two tries, in seconds.
    """

    def __init__(
        self,
        name: str,
        *,
        session: Session,
        complaint: str,
        random: Random,
        stopping: threading.Event | None = None,
        longest_pause: float = LONGEST_PAUSE,
    ) -> None:
        self._session = session
        self._stopping: Final = stopping or threading.Event()
        self._random = random
        self._outage = Outage(
            f"{complaint} (shard {session.alias})" if get_settings().shards else complaint
        )
        self._longest_pause = longest_pause
        self._steps = 0
        self._progress: int | None = 0
        self._thread = VitalThread(self._run, name=name)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def join(self, timeout: float) -> None:
        """Wait up to ``timeout`` seconds for the thread to end."""
        self._thread.join(timeout)

    def stop(self, *, timeout: float) -> None:
        """End the loop after the current step; wait up to ``timeout`` seconds for that."""
        self._stopping.set()
        self._thread.join(timeout)

    def take_step(self) -> None:
        """Take one step in the calling thread, which is not started. Errors come out."""
        self._step()

    def stall_detector(self, limit: timedelta) -> StallDetector:
        """Return a detector of steps that take longer than ``limit``."""
        return StallDetector(self._thread, lambda: self._progress, limit)

    def _step(self) -> None:
        """Do the next piece of work, or wait for one."""
        raise NotImplementedError

    def _after_step(self) -> None:
        """React to a step that ended without a database error."""

    def _after_error(self) -> None:
        """React to a database error, before the pause that follows it."""

    def _before_end(self) -> None:
        """Clean up after the loop has ended. A database error is logged."""

    def _note_progress(self) -> None:
        """Note for the watchdog that the thread makes progress."""
        self._steps += 1
        self._progress = self._steps

    def _note_waiting(self) -> None:
        """Note for the watchdog that the thread waits for work, which may take any time."""
        self._progress = None

    def _run(self) -> None:
        while not self._stopping.is_set():
            self._note_progress()
            try:
                self._step()
                self._outage.end()
                self._after_step()
            except psycopg.Error as error:
                self._session.note_error(error)
                failures = self._outage.note(error)
                self._after_error()
                pause = pause_after(failures, self._random, longest=self._longest_pause)
                self._stopping.wait(pause)
        try:
            self._before_end()
        except psycopg.Error as error:
            logger.warning("%s: last step failed: %s", self._thread.name, describe(error))
        self._session.close()
