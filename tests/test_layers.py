"""A module imports only what is below it; the layers are in pyproject.toml."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
TOOL = shutil.which("lint-imports", path=str(Path(sys.executable).parent))


@pytest.mark.process
@pytest.mark.skipif(TOOL is None, reason="import-linter is not installed")
def test_every_module_imports_from_below_only():
    result = subprocess.run(
        [TOOL, "--no-cache"], cwd=ROOT, capture_output=True, text=True, timeout=60, check=False
    )

    assert result.returncode == 0, result.stdout


def test_the_guide_for_contributors_lists_the_layers_that_are_enforced():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    layers = project["tool"]["importlinter"]["contracts"][0]["layers"]
    guide = (ROOT / "CONTRIBUTING.md").read_text(encoding="utf-8")
    section = guide.partition("\n## Layers\n")[2].partition("\n## ")[0]

    listed = re.findall(r"^\| (`.*?`) \| ", section, re.M)

    assert [set(re.findall(r"\w+", row)) for row in listed] == [
        set(re.findall(r"\w+", layer)) for layer in layers
    ]
