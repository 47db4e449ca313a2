"""``make help`` lists every target."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_help_lists_every_target():
    targets = re.findall(r"^([a-z][\w-]*):", (ROOT / "Makefile").read_text("utf-8"), re.MULTILINE)

    listed = subprocess.check_output(["make", "help"], cwd=ROOT, text=True)

    assert re.findall(r"^  make (\S+)", listed, re.MULTILINE) == targets
