"""A sample of the interruptions; ``make interruptions`` plays 2,000."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.fix_workers import PATIENCE, ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs flock and /proc"),
]


@pytest.mark.parametrize(
    "options",
    [
        # These don't wait for the grace period, so it can be long enough for a busy machine.
        "--kind timeout force --grace 30",
        pytest.param("--kind lost overdue shutdown --grace 1", marks=pytest.mark.exhaustive),
    ],
)
def test_interrupted_handlers_leave_nothing_behind(options):
    options = f"-m tests.interruptions --count 120 --generated 10 --patience {PATIENCE} {options}"

    done = subprocess.run(
        [sys.executable, *options.split()], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert "120 interruptions, 0 faults" in done.stdout, done.stdout + done.stderr
