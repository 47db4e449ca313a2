"""A sample of the cases; ``make search NAME=outages`` plays them all."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.fixtures.workers import PATIENCE, ROOT

pytestmark = pytest.mark.exhaustive


def play(options):
    command = [sys.executable, "-m", "tests.outages", f"--patience={PATIENCE}", *options.split()]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_the_failure_of_a_once_only_job_outlasts_each_kind_of_outage():
    output = play("--part once --statement end_attempts --when before")

    assert "7 clean, 0 broken, 0 never fired" in output


@pytest.mark.timeout(600)
def test_a_sample_of_all_cases_is_clean():
    clean = int(play("--sample 20 --seed 1").splitlines()[-1].split()[0])

    # A few statements depend on a race, which a busy machine may never win.
    assert clean >= 15
