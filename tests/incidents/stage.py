"""The database server of the bad days, whose clock can skip, and the packages that they run."""

from __future__ import annotations

import io
import os
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import timedelta
from pathlib import Path

import psycopg
import pytest

from tests.combinations.run import CURRENT_CODE
from tests.fixtures.workers import ROOT
from tests.incidents.site import CREATE_OPERATOR, Deployment
from tests.releases.catalog import git
from tools import postgres
from tools.machine import LOOPBACK
from tools.upstream_tests import unpack

#: In place of a commit: the package in the working tree.
TODAY = "today"


class Stage:
    """One play at a time gets a copy of a database that its package has migrated."""

    def __init__(self, folder: Path, server: postgres.PostgresServer, faketime: Path) -> None:
        self.server = server
        self._folder = folder
        self._faketime = faketime
        self._skipped = timedelta()
        self._templates: dict[str, Deployment] = {}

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
        template = self._templates[package]
        self._execute("DROP DATABASE IF EXISTS shop WITH (FORCE)")
        self._execute(f"CREATE DATABASE shop TEMPLATE {template.database}")
        folder.mkdir()
        with closing(
            Deployment(folder, self.server, {}, "shop", {**template.environment})
        ) as site:
            yield site

    def _migrate(self, package: str) -> Deployment:
        database = f"template_{len(self._templates)}"
        folder = self._folder / database
        folder.mkdir(exist_ok=True)
        code = CURRENT_CODE if package == TODAY else _check_out(package, folder / "code")
        environment = {
            "DJANGO_SETTINGS_MODULE": "tests.incidents.shop.settings",
            # Otherwise the working directory, with today's package, would come first.
            "PYTHONSAFEPATH": "1",
            "PYTHONPATH": os.pathsep.join([str(code), str(ROOT), os.environ["PYTHONPATH"]]),
            "no_proxy": LOOPBACK,
            # Each play has its own values. These processes send nothing.
            "SHOP_PROVIDER_URL": f"http://{LOOPBACK}",
            "SHOP_SMTP_PORT": "0",
            "SHOP_MAIL": "smtp",
        }
        self._execute(f"DROP DATABASE IF EXISTS {database}")
        self._execute(f"CREATE DATABASE {database}")
        with closing(Deployment(folder, self.server, {}, database, environment)) as site:
            site.run("migrate", "--run-syncdb")
            program = f"{CREATE_OPERATOR}import django_pgjobs; print(django_pgjobs.__file__)"
            assert str(code / "django_pgjobs") in site.run("shell", "--command", program)
        return site

    def _execute(self, statement: str) -> None:
        with psycopg.connect(self.server.url(), autocommit=True) as connection:
            connection.execute(statement.encode())


def _check_out(revision: str, folder: Path) -> Path:
    """Return a folder that has only the revision's package, so that the shop is today's."""
    archive = git("archive", revision, "django_pgjobs")
    assert archive, f"git has no revision {revision!r}."
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        unpack(files, folder)
    return folder


@contextmanager
def running_stage(folder: Path) -> Iterator[Stage]:
    faketime = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
    if faketime is None:
        (pytest.fail if "CI" in os.environ else pytest.skip)("libfaketime is not installed.")
    settings = {"fsync": False, "shared_buffers": "32MB"}
    with postgres.PostgresServer.ephemeral(settings=settings) as server:
        stage = Stage(folder, server, faketime)
        stage.start_server()
        yield stage
