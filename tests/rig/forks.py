"""Fork server: run management commands in real processes without the import time.

There is one server for the whole program, and it has the environment of the first command.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

from django.core.management import execute_from_command_line

from tests.ledger import VARIABLE


class Forked:
    """A running command, with as much of ``subprocess.Popen`` as a site needs."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str], log: Path) -> None:
        # Omit the marker by which a site finds its processes, because the server outlives them.
        os.environ.update({name: environment[name] for name in environment.keys() - {VARIABLE}})
        log.touch()
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload(["tests.rig.preloaded", __name__])
        self._process = context.Process(target=_run, args=(command, environment, log))
        self._process.start()
        self.pid = self._process.pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        """Return the exit code, or None while it runs."""
        return self.wait(0)

    def wait(self, timeout: float) -> int | None:
        """Wait for it to exit, and return the exit code."""
        if self.returncode is None:
            self._process.join(timeout)
            self.returncode = self._process.exitcode
            if self.returncode is not None:
                self._process.close()
        return self.returncode

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, unless it has exited."""
        if self.poll() is None:
            os.kill(self.pid, number)


def _run(command: Sequence[str], environment: Mapping[str, str], log: Path) -> None:
    os.environ.update(environment)
    with log.open("ab") as stream:
        for descriptor in (1, 2):
            os.dup2(stream.fileno(), descriptor)
    execute_from_command_line(["django", *command])
