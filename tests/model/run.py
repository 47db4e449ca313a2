"""Run the driver with a PostgreSQL server of its own and a chosen revision of the package."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.combinations.run import CURRENT_CODE
from tests.fixtures.workers import ROOT
from tools.postgres import PostgresServer
from tools.postgres_binaries import DEFAULT_VERSION


def run_driver(code=CURRENT_CODE, driver="tests.model.driver", **arguments):
    """Return the report of ``driver.main``. ``code`` is the folder that contains the package."""
    version = os.environ.get("PGJOBS_TEST_PG_VERSION") or DEFAULT_VERSION
    settings = {"fsync": False, "full_page_writes": False, "jit": False}
    with (
        tempfile.TemporaryDirectory(prefix="pgjobs-model-") as folder,
        PostgresServer.ephemeral(version=version, settings=settings) as server,
    ):
        # Only the package goes on the path: another checkout has tests of its own.
        package = Path(folder, "django_pgjobs")
        package.symlink_to(code / "django_pgjobs")
        environment = os.environ | {
            "DATABASE_URL": server.url(),
            "DJANGO_SETTINGS_MODULE": "tests.model.settings",
            "PYTHONPATH": os.pathsep.join([folder, str(ROOT)]),
            "PYTHONHASHSEED": "0",
        }
        output = subprocess.check_output(
            [sys.executable, "-m", driver],
            input=json.dumps(arguments).encode(),
            cwd=folder,
            env=environment,
        )
        report = json.loads(output)
        assert package.samefile(report["package"]), f"the driver imported {report['package']}"
    return report


def shortened(cases, code=CURRENT_CODE):
    """Return the cases with as few calls as possible."""
    found = run_driver(code, cases=cases, shortens=True)["cases"] if cases else []
    return list({(case["seed"], case["game"]): case for case in cases + found}.values())


def passed_by(code, cases):
    """Return the cases in which another revision agrees with the model."""
    failed = [case["calls"] for case in run_driver(code, cases=cases)["cases"]]
    return [case for case in cases if case["calls"] not in failed]
