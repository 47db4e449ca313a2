"""Run the driver with a PostgreSQL server of its own and a chosen revision of the package."""

from __future__ import annotations

import json
import os
import subprocess
import sys

from tests.rig.processes import ROOT
from tests.rig.site import own_server


def run_driver(code=ROOT, driver="tests.model.driver", **arguments):
    """Return the report of ``driver.main``. ``code`` is as for a site."""
    with own_server(jit=False) as server:
        environment = os.environ | {
            "DATABASE_URL": server.url(),
            "DJANGO_SETTINGS_MODULE": "tests.model.settings",
            "PYTHONHASHSEED": "0",
        }
        output = subprocess.check_output(
            [sys.executable, "-m", driver],
            input=json.dumps(arguments).encode(),
            cwd=code,
            env=environment,
        )
    return json.loads(output)


def shortened(cases, code=ROOT):
    """Return the cases with as few calls as possible."""
    found = run_driver(code, cases=cases, shortens=True)["cases"] if cases else []
    return list({(case["seed"], case["game"]): case for case in cases + found}.values())


def passed_by(code, cases):
    """Return the cases in which another revision agrees with the model."""
    failed = [case["calls"] for case in run_driver(code, cases=cases)["cases"]]
    return [case for case in cases if case["calls"] not in failed]
