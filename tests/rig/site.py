"""A throwaway project: its database server, and the processes that run against it."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Self

import django
import psycopg
from django.conf import settings
from django.core.management import call_command

from tests import ledger
from tests.rig.forks import Forked
from tests.rig.processes import PATIENCE, ROOT, Process
from tools.postgres import PostgresServer, Setting
from tools.postgres_binaries import DEFAULT_VERSION

#: Seconds for a command to end. On a busy machine, a migration can take longer than a minute.
RUN_PATIENCE = 5 * PATIENCE


@dataclass
class Site:
    """Starts processes, each with its own log. A changed attribute applies to the next ones.

    Attributes:
        folder: for the logs and the ledger.
        database_url: of its processes.
        environment: their variables, beside those of this process.
        code: the folder that they run in; see ``tests.rig.packages``.
        forks: management commands come from a fork server, which saves their imports.
        started: every process so far.
    """

    #: Seconds for a command to start.
    patience: ClassVar[float] = PATIENCE

    folder: Path
    database_url: str
    _: KW_ONLY
    environment: dict[str, str] = field(default_factory=dict)
    code: Path = ROOT
    forks: bool = False
    started: list[Process] = field(default_factory=list)

    @classmethod
    def for_driver(cls) -> Self:
        """Return the site that this process drives; see ``drive``."""
        return cls(ledger.folder(), os.environ["DATABASE_URL"])

    @property
    def ledger(self) -> Path:
        """The file in which its processes record events."""
        return self.folder / ledger.NAME

    def variables(self) -> dict[str, str]:
        """Return the whole environment of its next process."""
        return {
            **os.environ,
            "DATABASE_URL": self.database_url,
            ledger.VARIABLE: str(self.ledger),
            "PYTHONUNBUFFERED": "1",
            **self.environment,
        }

    def start(
        self,
        *command: str,
        module: str = "django",
        name: str = "",
        until: str = "",
        variables: Mapping[str, str] | None = None,
        under: Sequence[str] = (),
        **options: Any,
    ) -> Process:
        """Start a management command, or another module.

        Args:
            command: its arguments.
            module: whose command it is.
            name: of its log. Defaults to its number and its first argument.
            until: wait until its log has this text.
            variables: for this process alone.
            under: a program that runs it, with its arguments.
            options: of ``subprocess.Popen``.
        """
        name = name or f"{len(self.started)}-{command[0] if command else module}"
        log = self.folder / f"{name}.log"
        environment = {**self.variables(), **(variables or {})}
        popen = None
        if module == "django" and not (under or options) and self.code == ROOT:
            popen = self._fork(command, environment, log)
        if popen is None:
            with log.open("wb") as stream:
                streams = {"stdin": subprocess.DEVNULL, "stdout": stream, "stderr": stream}
                popen = subprocess.Popen(
                    [*under, sys.executable, "-m", module, *command],
                    env=environment,
                    **({"cwd": self.code} | streams | options),
                )
        process = Process(popen, log)
        self.started.append(process)
        if until:
            process.wait_for_line(until, self.patience)
        return process

    def _fork(self, command: Sequence[str], environment: dict[str, str], log: Path) -> Any:
        """Return a forked command, or None if it needs an interpreter of its own."""
        return Forked(command, environment, log) if self.forks else None

    def worker(self, *arguments: str, **options: Any) -> Process:
        """Start a worker and wait until it works."""
        return self.start("pgjobs_worker", *arguments, until="worker started", **options)

    def maintenance(self, **options: Any) -> Process:
        """Start maintenance and wait until it works."""
        return self.start("pgjobs_maintain", until="maintenance started", **options)

    def run(self, *command: str, status: int = 0, **options: Any) -> str:
        """Run a command to its end, check its exit code, and return its output."""
        process = self.start(*command, **options)
        assert process.wait(RUN_PATIENCE) == status, process.output()
        return process.output()

    def drive(self, module: str, *arguments: str) -> None:
        """Run a module to its end, however long that takes, and kill what it has started.

        A driver calls the package in a process of its own, so that it can be another revision.
        """
        driver = self.start(*arguments, module=module, name="driver", start_new_session=True)
        try:
            driver.popen.wait()
        finally:
            driver.kill_group()
        assert driver.poll() == 0, driver.output()[-5000:]

    def set_up_django(self, **database: Any) -> None:
        """Set up Django in this process, with these other database settings, and migrate."""
        os.environ.update(self.environment, DATABASE_URL=self.database_url)
        settings.DATABASES["default"].update(database)
        django.setup()
        call_command("migrate", verbosity=0)

    def connect(self, **options: Any) -> psycopg.Connection[Any]:
        """Return a new connection in autocommit mode.

        Raises:
            psycopg.OperationalError: the server is down.
        """
        return psycopg.connect(self.database_url, autocommit=True, connect_timeout=10, **options)

    def close(self) -> None:
        """Kill the processes that are left."""
        for process in self.started:
            if process.poll() is None:
                process.send(signal.SIGCONT)
                process.kill()


def own_server(**parameters: Setting) -> AbstractContextManager[PostgresServer]:
    """Run a PostgreSQL server whose data survives its own crash, but not the machine's."""
    version = os.environ.get("PGJOBS_TEST_PG_VERSION") or DEFAULT_VERSION
    parameters = {"fsync": False, "full_page_writes": False, **parameters}
    return PostgresServer.ephemeral(version=version, settings=parameters)


@contextmanager
def empty_site(folder: Path, environment: dict[str, str], **attributes: Any) -> Iterator[Site]:
    """Yield a site with a server of its own, without tables or processes."""
    with (
        own_server() as server,
        closing(Site(folder, server.url(), environment=environment, **attributes)) as site,
    ):
        yield site
