"""A sample of the interruptions; ``make interruptions`` plays 2,000."""

from __future__ import annotations

import subprocess
import sys

import pytest

from django_pgjobs.worker.watchdog import IS_FREE_THREADED
from tests.fixtures.workers import PATIENCE, ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs flock and /proc"),
]


@pytest.mark.parametrize(
    ("count", "options"),
    [
        # These don't wait for the grace period, so it can be long enough for a busy machine.
        (80, "--kind timeout force --grace 30"),
        pytest.param(120, "--kind lost overdue shutdown --grace 1", marks=pytest.mark.exhaustive),
    ],
)
def test_interrupted_handlers_leave_nothing_behind(count, options):
    # Without the GIL, about one of a thousand crashes Python. test_cleanup.py still runs some.
    generated = 0 if IS_FREE_THREADED else 10
    options = f"--count {count} --generated {generated} --patience {PATIENCE} {options}"
    command = [sys.executable, "-m", "tests.interruptions", *options.split()]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert f"{count} interruptions, 0 faults" in done.stdout, done.stdout + done.stderr
