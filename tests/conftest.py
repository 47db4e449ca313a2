"""Load each module of ``fixtures/`` as a plugin, and keep garbage collection cheap."""

from __future__ import annotations

import gc
from importlib.util import find_spec
from pathlib import Path

import pytest

pytest_plugins = [
    f"{__package__}.fixtures.{path.stem}"
    for path in sorted(Path(__file__).with_name("fixtures").glob("[!_]*.py"))
    # `make test` doesn't install Playwright.
    if path.stem != "browser" or find_spec("playwright")
]


def pytest_sessionstart() -> None:
    """Pause garbage collection while pytest imports the tests, which it would slow by a sixth."""
    gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    """Exempt the modules and the thousands of collected tests from garbage collection."""
    gc.collect()
    gc.freeze()
    gc.enable()
