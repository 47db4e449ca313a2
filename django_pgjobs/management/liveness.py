"""Liveness probe: show from outside that this process still runs Python.

A worker whose own thread dies or hangs ends by itself. What it cannot notice is that none of its
threads runs any more: code in C keeps the interpreter lock for ever, or the process is suspended.
Maintenance that hangs, in a receiver of the project's say, is noticed here.
"""

from __future__ import annotations

import logging
import os
import socket
from argparse import ArgumentParser
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Thread, current_thread
from time import sleep
from typing import Final

from django.core.management.base import CommandError

from ..conf import PgJobsSettings
from ..maintenance.maintainer import Maintainer
from ..store.connections.sessions import RESPONSE_FACTOR
from ..worker.watchdog import CHECK_EVERY, StallDetector, stack_of_thread

logger = logging.getLogger("django_pgjobs.maintenance")

#: A step of maintenance executes several statements. So many may take until their timeout.
_SLOW_STATEMENTS: Final = 10

#: Loops without whose progress there is no sign of life.
_loops: Final[list[StallDetector]] = []


def add_alive_file_option(parser: ArgumentParser) -> None:
    """Let a command show that it lives."""
    parser.add_argument(
        "--alive-file",
        type=Path,
        metavar="FILE",
        help="Touch this file every second, for a probe that looks at its time.",
    )


def start_liveness(file: Path | None = None) -> None:
    """Give a sign of life every second: touch ``file``, and notify systemd if it asks for that.

    Whoever waits for the database is alive: a restart would not bring it back.

    Raises:
        CommandError: the file cannot be written.
    """
    if file is not None:
        try:
            file.touch()
        except OSError as error:
            raise CommandError(f"--alive-file cannot be written: {error}") from None
    signs = SignsOfLife(file=file, address=_watchdog_address())
    if signs.file is not None or signs.address is not None:
        Thread(target=signs.run, name="pgjobs-liveness", daemon=True).start()


def run_maintenance(maintainer: Maintainer, settings: PgJobsSettings) -> None:
    """Run maintenance in this thread; while it hangs, this process gives no sign of life."""
    limit = _SLOW_STATEMENTS * settings.statement_timeout * RESPONSE_FACTOR
    _loops.append(StallDetector(current_thread(), lambda: maintainer.progress, limit))
    maintainer.run()


@dataclass(slots=True, kw_only=True)
class SignsOfLife:
    """Signs of life for whoever would restart this process.

    Attributes:
        file: to touch, if any.
        address: socket of systemd, if it watches.
    """

    file: Path | None
    address: str | None = None
    _is_alive: bool = True

    def run(self) -> None:
        """Give signs of life for as long as the process lives."""
        while True:
            self.give()
            sleep(CHECK_EVERY)

    def give(self) -> None:
        """Give one sign of life, unless a loop has stalled."""
        stalled = [loop.thread for loop in _loops if loop.has_stalled()]
        if stalled and self._is_alive:
            logger.critical(
                "a thread hangs, so this process should be restarted: thread=%s. Its stack:\n%s",
                stalled[0].name,
                stack_of_thread(stalled[0].ident),
            )
        self._is_alive = not stalled
        # Without a file or socket that works this looks dead, and a restart may help.
        with suppress(OSError):
            if self._is_alive:
                self._notify()

    def _notify(self) -> None:
        if self.file is not None:
            self.file.touch()
        if self.address is not None:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notified:
                notified.sendto(b"WATCHDOG=1", self.address)


def _watchdog_address() -> str | None:
    """Return the socket on which systemd waits for this process; see sd_watchdog_enabled(3)."""
    # Processes inherit the variables, but it listens to one of them only.
    if os.environ.get("WATCHDOG_PID") != str(os.getpid()):
        return None
    address = os.environ.get("NOTIFY_SOCKET")
    # It writes the first byte of an abstract address, a zero, as an at sign.
    return address.replace("@", "\0", 1) if address and address.startswith("@") else address
