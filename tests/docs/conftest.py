"""The wheel that is to be published."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from .blocks import DOCS


@pytest.fixture(scope="session")
def wheel(tmp_path_factory):
    """Build the wheel from the files that git knows."""
    # Under tox, the checkout has no package to build from, and the wheel exists already.
    if "TOX_PACKAGE" in os.environ:
        return Path(os.environ["TOX_PACKAGE"])
    folder = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "build", "--wheel", "--outdir", str(folder), str(DOCS.parent)]
    subprocess.run(build, check=True)
    (built,) = folder.glob("*.whl")
    return built
