"""The processes of a queue's adapter: one-off actions, the producer and the worker."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from ..database import database
from ..processes import CHECKOUT, ask, running
from .catalogue import Peer
from .environments import Unavailable, reason
from .probe import VARIABLE

#: Timeout for a one-off action, in seconds.
_TIMEOUT: Final = 120


@dataclass(frozen=True, slots=True)
class Program:
    """The adapter of a queue in its environment, on a database of its own."""

    peer: Peer
    interpreter: Path
    url: str
    waits: Path

    @contextmanager
    def copy(self, server_url: str) -> Iterator[Program]:
        """Yield the program on a copy of its database.

        Dropping the copy leaves nothing for autovacuum to do in the turn of the next queue.
        """
        with database(server_url, f"{self.peer.slug}_copy", template=self.url) as url:
            yield replace(self, url=url)

    def run(self, *arguments: str) -> str:
        """Run one action of driving.py and return its output.

        Raises:
            Unavailable: it failed, or took too long.
        """
        try:
            done = subprocess.run(
                self._command(*arguments),
                cwd=CHECKOUT,
                env={**os.environ, **self._variables},
                check=False,
                capture_output=True,
                text=True,
                timeout=_TIMEOUT,
            )
        except subprocess.TimeoutExpired:
            raise Unavailable(f"{arguments[0]} took more than {_TIMEOUT} s") from None
        if done.returncode != 0:
            raise Unavailable(f"{arguments[0]}: {reason(done.stderr)}")
        return done.stdout

    def worker(self, *arguments: str) -> AbstractContextManager[subprocess.Popen[str]]:
        """Run the worker during a block."""
        command = self._command("work", *arguments)
        return running(command, environment=self._variables, output=subprocess.DEVNULL)

    @contextmanager
    def producer(self) -> Iterator[Callable[[str], float]]:
        """Start the producer; yield a function that sends it a request and returns the answer."""
        command = self._command("produce")
        with running(command, environment=self._variables, output=subprocess.PIPE) as child:

            def request(line: str) -> float:
                try:
                    return ask(child, line)
                except (BrokenPipeError, ValueError):
                    raise Unavailable("its producer exited") from None

            yield request

    def _command(self, *arguments: str) -> list[str]:
        module = f"benchmarks.peers.adapters.{self.peer.adapter}"
        return [str(self.interpreter), "-m", module, *arguments]

    @property
    def _variables(self) -> dict[str, str]:
        django = "settings" if self.peer.is_ours else "peers.adapters.django_settings"
        return {
            **self.peer.variables,
            "DATABASE_URL": self.url,
            "DJANGO_SETTINGS_MODULE": f"benchmarks.{django}",
            "BENCHMARK_PEER": self.peer.name,
            VARIABLE: str(self.waits),
        }
