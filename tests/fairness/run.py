"""Play workloads, each in a new database, with a chosen copy of the package."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager
from itertools import count

import psycopg

from tests.combinations import ledger
from tests.combinations.run import CURRENT_CODE, own_server, run_driver
from tests.fairness.record import Record
from tests.fixtures.workers import ROOT
from tests.releases.catalog import RELEASES, extract


@contextmanager
def player(root, code=CURRENT_CODE):
    """Yield a function that plays a workload in a new folder of ``root``, and returns a Record."""
    numbers = count(1)

    def play(workload):
        number = next(numbers)
        folder = root / str(number)
        _link_package(folder, code)
        if workload.old_workers:
            if not (root / "release").exists():
                extract(RELEASES[-1], root / "release")
            _link_package(folder / "old", root / "release")
        workload.save(folder)
        environment = os.environ | {
            "DJANGO_SETTINGS_MODULE": "tests.fairness.settings",
            "PYTHONPATH": str(ROOT),
            ledger.FOLDER: str(folder),
        }
        if number == 1:
            admin.execute("CREATE DATABASE migrated")
            environment["DATABASE_URL"] = server.url("migrated")
            command = [sys.executable, "-m", "django", "migrate", "--verbosity", "0"]
            subprocess.run(command, cwd=folder, env=environment, check=True)
        admin.execute("DROP DATABASE IF EXISTS site WITH (FORCE)")
        admin.execute("CREATE DATABASE site TEMPLATE migrated")
        environment["DATABASE_URL"] = server.url("site")
        run_driver("tests.fairness.driver", folder, environment)
        return Record(workload, folder)

    with own_server() as server, psycopg.connect(server.url(), autocommit=True) as admin:
        yield play


def _link_package(folder, code):
    """Make the processes that start in a folder import this copy of the package."""
    folder.mkdir()
    (folder / "django_pgjobs").symlink_to(code / "django_pgjobs")
