"""The database server of the bad days, whose clock can skip, and the packages that they run."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import timedelta
from pathlib import Path
from tempfile import mkdtemp

import psycopg
import pytest

from tests.incidents.site import CREATE_OPERATOR, Deployment
from tests.rig.packages import copy_revision
from tests.rig.processes import ROOT
from tests.rig.site import own_server
from tools import postgres
from tools.machine import LOOPBACK

#: In place of a commit: the package in the working tree.
TODAY = "today"


class Stage:
    """One play at a time gets a copy of a database that its package has migrated."""

    def __init__(self, folder: Path, server: postgres.PostgresServer, faketime: Path) -> None:
        self.server = server
        self._folder = folder
        self._faketime = faketime
        self._skipped = timedelta()
        self._templates: dict[str, tuple[str, Path]] = {}

    @property
    def clock(self) -> dict[str, str]:
        """The environment that gives a process the clock that skips."""
        return {
            "LD_PRELOAD": str(self._faketime),
            "FAKETIME_TIMESTAMP_FILE": str(self.server.data_dir / "offset"),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def start_server(self) -> None:
        """Start the server with the clock that skips."""
        self.skip(timedelta())
        prefix = ["env", *(f"{name}={value}" for name, value in self.clock.items())]
        run = postgres.run_as_server
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                postgres, "run_as_server", lambda command, **rest: run(prefix + command, **rest)
            )
            self.server.restart()

    def skip(self, duration: timedelta) -> None:
        """Move the server's clock."""
        self._skipped += duration
        draft = self.server.data_dir / "offset.new"
        draft.write_text(f"{self._skipped.total_seconds():+.3f}\n")
        draft.chmod(0o644)
        draft.replace(self.server.data_dir / "offset")

    @contextmanager
    def deployment(self, package: str, folder: Path) -> Iterator[Deployment]:
        """Yield a migrated shop without processes, at the real time."""
        self.skip(-self._skipped)
        if self.server.pid is None:
            self.start_server()
        if package not in self._templates:
            self._templates[package] = self._migrate(package)
        template, code = self._templates[package]
        self._execute("DROP DATABASE IF EXISTS shop WITH (FORCE)")
        self._execute(f"CREATE DATABASE shop TEMPLATE {template}")
        folder.mkdir()
        with self._shop(folder, "shop", code) as site:
            yield site

    def _migrate(self, package: str) -> tuple[str, Path]:
        """Return the name of a migrated database, and the code that has migrated it."""
        database = f"template_{len(self._templates)}"
        folder = Path(mkdtemp(prefix=database, dir=self._folder))
        code = ROOT if package == TODAY else copy_revision(folder / "code", package)
        self._execute(f"DROP DATABASE IF EXISTS {database}")
        self._execute(f"CREATE DATABASE {database}")
        with self._shop(folder, database, code) as site:
            site.run("migrate", "--run-syncdb")
            site.run("shell", "--command", CREATE_OPERATOR)
        return database, code

    def _shop(self, folder: Path, database: str, code: Path) -> closing[Deployment]:
        environment = {
            "DJANGO_SETTINGS_MODULE": "tests.incidents.shop.settings",
            "no_proxy": LOOPBACK,
            # Each play has its own values. A migration sends nothing.
            "SHOP_PROVIDER_URL": f"http://{LOOPBACK}",
            "SHOP_SMTP_PORT": "0",
            "SHOP_MAIL": "smtp",
        }
        url = self.server.url(database)
        return closing(
            Deployment(folder, url, environment=environment, code=code, server=self.server)
        )

    def _execute(self, statement: str) -> None:
        with psycopg.connect(self.server.url(), autocommit=True) as connection:
            connection.execute(statement.encode())


@contextmanager
def running_stage(folder: Path) -> Iterator[Stage]:
    faketime = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
    if faketime is None:
        (pytest.fail if "CI" in os.environ else pytest.skip)("libfaketime is not installed.")
    with own_server(shared_buffers="32MB") as server:
        stage = Stage(folder, server, faketime)
        stage.start_server()
        yield stage
