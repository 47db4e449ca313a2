"""A site with its own database server, mail server and processes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg

from example_project.mail import MailCatcher, mail_catcher
from tests.fixtures.workers import ROOT, wait_until
from tools.postgres import PostgresServer

PATIENCE = 180


@dataclass
class Site:
    """A deployment. ``pgjobs`` and ``environment`` apply to the processes that start next."""

    folder: Path
    server: PostgresServer
    mail: MailCatcher
    pgjobs: dict[str, Any]
    environment: dict[str, str] = field(default_factory=dict)
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def start(self, *arguments: str, until: str = "") -> subprocess.Popen[bytes]:
        """Start a management command, and wait until its log has the text ``until``."""
        log = self.folder / f"{len(self.processes)}-{arguments[0]}.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                [sys.executable, "-m", "django", *arguments],
                cwd=ROOT,
                env={
                    **os.environ,
                    "DJANGO_SETTINGS_MODULE": "tests.incidents.settings",
                    "DATABASE_URL": self.server.url(),
                    "PGJOBS_TEST_SMTP_PORT": str(self.mail.port),
                    "INCIDENT_PGJOBS": json.dumps(self.pgjobs),
                    **self.environment,
                },
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.processes.append(process)
        wait_until(
            lambda: until in log.read_text() or process.poll() is not None,
            f"{log} has {until!r}",
            patience=PATIENCE,
        )
        assert until in log.read_text(), log.read_text()
        return process

    def run(self, *arguments: str, status: int = 0) -> str:
        """Run a management command, and return its output."""
        log = self.folder / f"{len(self.processes)}-{arguments[0]}.log"
        assert self.start(*arguments).wait(PATIENCE) == status, log.read_text()
        return log.read_text()

    def worker(self, *options: str) -> subprocess.Popen[bytes]:
        return self.start("pgjobs_worker", *options, until="worker started")

    def maintenance(self) -> subprocess.Popen[bytes]:
        return self.start("pgjobs_maintain", until="maintenance started")

    def value(self, query: str, *params: Any) -> Any:
        with psycopg.connect(self.server.url()) as connection:
            row = connection.execute(query, params or None).fetchone()
        return row and row[0]

    @property
    def subjects(self) -> list[str]:
        """The subjects of all emails so far."""
        return [one["Subject"].removeprefix("[Django] ") for one in self.mail.messages]


@contextmanager
def migrated_site(folder: Path, pgjobs: dict[str, Any]) -> Iterator[Site]:
    """Return a site without processes. Those that it starts log to ``folder``."""
    with PostgresServer.ephemeral(settings={"fsync": False}) as server, mail_catcher() as mail:
        site = Site(folder, server, mail, pgjobs)
        try:
            site.run("migrate")
            yield site
        finally:
            for process in site.processes:
                process.kill()
                process.wait()
