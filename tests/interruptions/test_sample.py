"""A sample of the interruptions; ``make search NAME=interruptions`` plays 2,000."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.fixtures.workers import PATIENCE, ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs flock and /proc"),
]


@pytest.mark.parametrize(
    ("count", "options"),
    [
        # These don't wait for the grace period, so it can be long enough for a busy machine.
        # Each kind needs a whole wave of 40 to reach every pool.
        (80, "--kind timeout force --grace 30 --libraries 30"),
        pytest.param(120, "--kind lost overdue shutdown --grace 1", marks=pytest.mark.exhaustive),
    ],
)
def test_interrupted_handlers_leave_nothing_behind(count, options):
    options = f"--count {count} --generated 10 --libraries 0 --patience {PATIENCE} {options}"
    command = [sys.executable, "-m", "tests.interruptions", *options.split()]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert f"{count} interruptions, 0 faults" in done.stdout, done.stdout + done.stderr
