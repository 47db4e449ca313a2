"""Service thread: the loop shared by the claimer, finisher, heartbeat and listener.

Each of them repeats a step on its own database session. The loop adds backoff during database
outages and a progress counter for the watchdog, and closes the session at the end.
"""

from __future__ import annotations

import logging
import threading
from datetime import timedelta
from random import Random
from typing import Final

import psycopg

from ..conf import get_settings
from ..store.connections.outage_log import Outage, describe
from ..store.connections.sessions import Session
from .outages import LONGEST_PAUSE, choose_backoff_seconds
from .watchdog import StallDetector, VitalThread

logger = logging.getLogger("django_pgjobs.worker")


class ServiceThread:
    """A thread that repeats ``_step`` until ``stopping`` is set.

    After a database error it logs ``failure_message``, pauses for up to ``longest_pause`` seconds
    and retries, so a step must be safe to repeat. Any other error stops the worker.
    """

    def __init__(
        self,
        name: str,
        *,
        session: Session,
        failure_message: str,
        random: Random,
        stopping: threading.Event | None = None,
        longest_pause: float = LONGEST_PAUSE,
    ) -> None:
        self._session = session
        self._stopping: Final = stopping or threading.Event()
        self._random = random
        self._outage = Outage(
            f"{failure_message} (shard {session.alias})"
            if get_settings().shards
            else failure_message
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
        """Stop after the current step, and wait up to ``timeout`` seconds for that."""
        self._stopping.set()
        self._thread.join(timeout)

    def take_step(self) -> None:
        """Run one step in the calling thread, without starting the thread or catching errors."""
        self._step()

    def stall_detector(self, limit: timedelta) -> StallDetector:
        """Return a detector of steps that take longer than ``limit``."""
        return StallDetector(self._thread, lambda: self._progress, limit)

    def _step(self) -> None:
        """Do the next piece of work, or wait for it."""
        raise NotImplementedError

    def _after_error(self) -> None:
        """Run after a database error, before the pause."""

    def _before_end(self) -> None:
        """Clean up after the loop has ended. A database error is logged."""

    def _note_progress(self) -> None:
        """Tell the watchdog that the thread is making progress."""
        self._steps += 1
        self._progress = self._steps

    def _note_waiting(self) -> None:
        """Tell the watchdog that the thread is waiting for work, which can take any time."""
        self._progress = None

    def _run(self) -> None:
        while not self._stopping.is_set():
            self._note_progress()
            try:
                self._step()
                self._outage.end()
            except psycopg.Error as error:
                self._session.note_error(error)
                failures = self._outage.note(error)
                self._after_error()
                pause = choose_backoff_seconds(failures, self._random, longest=self._longest_pause)
                self._stopping.wait(pause)
        try:
            self._before_end()
        except psycopg.Error as error:
            logger.warning("%s: cleanup failed: %s", self._thread.name, describe(error))
        self._session.close()
