"""A process of a test: sending it signals, reading its log, and waiting for it."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from time import monotonic
from typing import Any

ROOT = Path(__file__).parents[2]

#: Bound of every wait, in seconds: generous, for a machine that is busy with other things.
PATIENCE = 60.0


def wait_until(condition: Callable[[], Any], what: str, *, patience: float = PATIENCE) -> Any:
    """Return the first true value of ``condition``.

    Raises:
        AssertionError: it did not become true in time; the message has ``what``.
    """
    tick, deadline = Event(), monotonic() + patience
    while not (value := condition()):
        assert monotonic() < deadline, f"waited {patience:.0f} s in vain: {what}"
        tick.wait(0.02)
    return value


def state_of(pid: int) -> str:
    """Return the letter that ps shows for the state of a process."""
    shown = subprocess.run(
        ["ps", "-o", "state=", "-p", str(pid)], capture_output=True, text=True, check=False
    )
    return shown.stdout.strip()[:1]


@dataclass
class Process:
    """A command that runs in a process of its own, and its log."""

    popen: subprocess.Popen[bytes]
    log: Path
    started_at: float = field(default_factory=monotonic)

    @property
    def age(self) -> float:
        """Seconds since it was started."""
        return monotonic() - self.started_at

    @property
    def pid(self) -> int:
        """The process id."""
        return self.popen.pid

    def poll(self) -> int | None:
        """Return the exit code, or None while it runs."""
        return self.popen.poll()

    def send(self, number: signal.Signals) -> None:
        """Send a signal."""
        self.popen.send_signal(number)

    def suspend(self) -> None:
        """Send SIGSTOP and wait for it: other threads run on until one has taken the signal."""
        self.send(signal.SIGSTOP)
        wait_until(lambda: state_of(self.pid) == "T", "it is stopped")

    def send_together(self, *numbers: signal.Signals) -> None:
        """Send signals that arrive at the same time: it is suspended until all have been sent."""
        self.suspend()
        for number in (*numbers, signal.SIGCONT):
            self.send(number)

    def insist(self, number: signal.Signals) -> int:
        """Repeat a signal until the process ends; return the exit code."""

        def has_ended() -> bool:
            self.send(number)
            return self.poll() is not None

        wait_until(has_ended, "it ends")
        return self.wait()

    def terminate(self) -> None:
        """Ask it to shut down gracefully."""
        self.send(signal.SIGTERM)

    def kill(self) -> None:
        """Kill it, as the kernel would."""
        self.send(signal.SIGKILL)
        self.popen.wait(PATIENCE)

    def kill_group(self) -> None:
        """Kill it and all that it has started. It must lead a session of its own."""
        with suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.wait()

    def wait(self, patience: float = PATIENCE) -> int:
        """Wait for its end; return the exit code."""
        return self.popen.wait(patience)

    def wait_for_line(self, line: str, patience: float = PATIENCE) -> None:
        """Wait until its log has a text."""
        wait_until(
            lambda: line in self.output() or self.poll() is not None,
            f"{self.log} has {line!r}",
            patience=patience,
        )
        # It may have exited since, if its first job ends it.
        assert line in self.output(), self.output()

    def output(self) -> str:
        """Return its output so far."""
        return self.log.read_text(encoding="utf-8", errors="replace")
