"""``make help`` is complete and short, and a workflow runs every suite."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from tests.rig.suites import SUITES

ROOT = Path(__file__).parents[2]
MAX_TARGETS = 30


def list_targets():
    text = subprocess.check_output(["make", "help"], cwd=ROOT, text=True)
    return re.findall(r"^  make (\S+)", text, re.MULTILINE)


def test_help_lists_every_target():
    targets = re.findall(r"^([a-z][\w-]*):", (ROOT / "Makefile").read_text("utf-8"), re.MULTILINE)

    assert list_targets() == targets


def test_help_fits_on_a_screen():
    assert len(list_targets()) <= MAX_TARGETS, "Add a long suite to tests/rig/suites.py instead."


def test_the_weekly_workflow_runs_every_suite():
    workflow = (ROOT / ".github/workflows/weekly.yml").read_text("utf-8")

    scheduled = re.findall(r"^ +- (search|integration) (\S+)$", workflow, re.MULTILINE)

    assert scheduled == [(target, name) for target, suites in SUITES.items() for name in suites]
