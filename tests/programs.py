"""Programs that some tests need. Where one is missing they are skipped, but in CI they fail."""

from __future__ import annotations

import os
import shutil

import pytest


def require_program(*names: str) -> str:
    """Return the path of the first of several alternative programs that is installed."""
    path = next(filter(None, map(shutil.which, names)), None)
    if path is None:
        reason = f"There is none of {', '.join(names)}."
        pytest.fail(reason) if "CI" in os.environ else pytest.skip(reason)
    return path
