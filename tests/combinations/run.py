"""Run the driver with a PostgreSQL server of its own and a chosen copy of the package."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import django_pgjobs
from tests.combinations import ledger
from tests.fixtures.workers import ROOT
from tests.reports import observer
from tools.postgres import PostgresServer
from tools.postgres_binaries import DEFAULT_VERSION

CURRENT_CODE = Path(django_pgjobs.__file__).parent.parent


def copy_package(options, code):
    """Copy the package to test: workers restart during a run, and must not pick up edits."""
    code.mkdir()
    if options.revision:
        command = ["git", "archive", options.revision, "django_pgjobs"]
        archive = subprocess.check_output(command, cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=code, check=True)
    else:
        shutil.copytree(options.checkout / "django_pgjobs", code / "django_pgjobs")


def own_server():
    """Return a context manager for a PostgreSQL server that doesn't wait for its disk."""
    version = os.environ.get("PGJOBS_TEST_PG_VERSION") or DEFAULT_VERSION
    settings = {"fsync": False, "full_page_writes": False}
    return PostgresServer.ephemeral(version=version, settings=settings)


def play(folder, seed, scenarios, code=CURRENT_CODE):
    """Play some scenarios of a seed; return the lines of the ledger.

    Args:
        folder: for the ledger and the logs.
        seed: of the plan.
        scenarios: their numbers, from 1.
        code: the folder that contains ``django_pgjobs``.
    """
    (folder / "marks").mkdir(parents=True)
    # Only the package goes on the path: another checkout has tests of its own.
    package = folder / "django_pgjobs"
    package.symlink_to(code / "django_pgjobs")
    with own_server() as server:
        environment = os.environ | {
            "DATABASE_URL": server.url(),
            "DJANGO_SETTINGS_MODULE": "tests.combinations.settings",
            "PYTHONPATH": os.pathsep.join([str(folder), str(ROOT)]),
            ledger.FOLDER: str(folder),
            ledger.SEED: str(seed),
            observer.FOLDER: str(folder),
        }
        run_driver("tests.combinations.driver", folder, environment, scenarios)
    lines = ledger.read(folder)
    assert package.samefile(lines[0]["path"]), f"the driver imported {lines[0]['path']}"
    return lines


def run_driver(module, folder, environment, arguments=()):
    """Run a module to its end, and then kill the processes that it has started."""
    log = folder / "driver.log"
    with log.open("wb") as output:
        driver = subprocess.Popen(
            [sys.executable, "-m", module, *map(str, arguments)],
            cwd=folder,
            env=environment,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        driver.wait()
    finally:
        # The workers and maintenance are in the driver's process group.
        with suppress(ProcessLookupError):
            os.killpg(driver.pid, signal.SIGKILL)
        driver.wait()
    assert driver.returncode == 0, log.read_text(encoding="utf-8")[-5000:]
