"""Liveness probe: show an outside observer that this process is still running Python code.

A worker's watchdog exits the process when one of the worker's threads dies or hangs. It can't
notice when no thread runs at all, because C code never releases the GIL or the process is
suspended. So a thread here touches a file or notifies systemd every second, and the process
manager restarts the process when that stops.

The same mechanism catches a hang in a maintenance loop or in the watchdog itself, which stops
making progress once it has found a hung thread.

Each loop to watch has a ``StallDetector`` in ``vital_loops``. While any of them has stalled, the
process stops reporting liveness, so that its process manager restarts it.
"""

from __future__ import annotations

import logging
import os
import socket
from argparse import ArgumentParser
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event, Thread, current_thread
from typing import Final

from django.core.management.base import CommandError

from ..conf import PgJobsSettings
from ..maintenance.maintainer import Maintainer
from ..monitoring.log_relay import relayed_logging
from ..store.connections.sessions import RESPONSE_FACTOR
from ..worker.frames import stack_of_thread
from ..worker.process_changes import register_undo
from ..worker.watchdog import CHECK_EVERY, StallDetector, vital_loops

logger = logging.getLogger("django_pgjobs.maintenance")

#: A maintenance step runs several statements. Allow this many of them to reach their timeout.
_SLOW_STATEMENTS: Final = 10


def add_alive_file_option(parser: ArgumentParser) -> None:
    """Add ``--alive-file``."""
    parser.add_argument(
        "--alive-file",
        type=Path,
        metavar="FILE",
        help="Touch this file every second, for a liveness probe that checks its age.",
    )


def start_liveness(file: Path | None = None) -> None:
    """Report liveness every second: touch ``file``, and notify the systemd watchdog if enabled.

    A process that is waiting for the database counts as alive, because a restart wouldn't help.

    Raises:
        CommandError: the file isn't writable.
    """
    if file is not None:
        # A handler may change the working directory.
        file = file.absolute()
        try:
            file.touch()
        except OSError as error:
            raise CommandError(f"Cannot write to --alive-file: {error}") from None
    reporter = LivenessReporter(file=file, address=_watchdog_address())
    if reporter.file is not None or reporter.address is not None:
        stopping = Event()
        register_undo(stopping.set)
        Thread(target=reporter.run, args=[stopping], name="pgjobs-liveness", daemon=True).start()


def run_maintenance(maintainer: Maintainer, settings: PgJobsSettings) -> None:
    """Run maintenance in this thread. While it hangs, the process stops reporting liveness."""
    limit = _SLOW_STATEMENTS * settings.statement_timeout * RESPONSE_FACTOR
    detector = StallDetector(current_thread(), lambda: maintainer.progress, limit)
    vital_loops.append(detector)
    register_undo(vital_loops.remove, detector)
    with relayed_logging():
        maintainer.run()


@dataclass(slots=True, kw_only=True)
class LivenessReporter:
    """Reports liveness to the process manager that would restart this process.

    Attributes:
        file: the file to touch, if any.
        address: the socket of the systemd watchdog, if it is enabled.
    """

    file: Path | None
    address: str | None = None
    _is_alive: bool = True

    def run(self, stopping: Event) -> None:
        """Report liveness until ``stopping`` is set."""
        while not stopping.is_set():
            self.report_once()
            stopping.wait(CHECK_EVERY)

    def report_once(self) -> None:
        """Report liveness once, unless a loop has stalled."""
        stalled = [loop.thread for loop in vital_loops.copy() if loop.has_stalled()]
        if stalled and self._is_alive:
            logger.critical(
                "a thread is hung, so this process should be restarted: thread=%s. Its stack:\n%s",
                stalled[0].name,
                stack_of_thread(stalled[0].ident),
            )
        self._is_alive = not stalled
        # If the file or socket is broken, the process looks dead, and a restart may well help.
        with suppress(OSError):
            if self._is_alive:
                self._notify()

    def _notify(self) -> None:
        if self.file is not None:
            self.file.touch()
        if self.address is not None:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
                connection.sendto(b"WATCHDOG=1", self.address)


def _watchdog_address() -> str | None:
    """Return the socket of the systemd watchdog for this process; see sd_watchdog_enabled(3)."""
    # Child processes inherit the variables, but systemd listens to only one process.
    if os.environ.get("WATCHDOG_PID") != str(os.getpid()):
        return None
    address = os.environ.get("NOTIFY_SOCKET")
    # systemd writes the leading zero byte of an abstract socket address as "@".
    if address and address.startswith("@"):
        return address.replace("@", "\0", 1)
    return address
