"""Run the steps of ``tests.security.life`` in a separate process, and dump the database."""

from __future__ import annotations

import os
import subprocess
import sys

import psycopg

from tests.fixtures.workers import ROOT
from tests.programs import require_client


def run_steps(url: str, canary: str, *steps: str, **environment: str) -> str:
    """Run some steps against a database, and return their output.

    Args:
        url: of the database.
        canary: private argument of the jobs. In the environment, since anybody may list commands.
        steps: their names.
        environment: other variables of the process.

    Raises:
        AssertionError: one fails.
    """
    done = subprocess.run(
        [sys.executable, "-m", "tests.security.life", *steps],
        cwd=ROOT,
        env={
            **os.environ,
            "DATABASE_URL": url,
            "DJANGO_SETTINGS_MODULE": "tests.settings",
            "CANARY": canary,
            **environment,
        },
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


def dump(address: str) -> str:
    """Return the contents of a database as a backup would have them."""
    with psycopg.connect(address) as connection:
        program = require_client(connection, "pg_dump")
    done = subprocess.run([program, address], capture_output=True, check=True)
    return done.stdout.decode()
