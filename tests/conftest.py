"""Load each module of ``fixtures/`` as a plugin, and prepare the process for the tests."""

from __future__ import annotations

import gc
import signal
from importlib.util import find_spec
from pathlib import Path

import pytest

pytest_plugins = [
    f"{__package__}.fixtures.{path.stem}"
    for path in sorted(Path(__file__).with_name("fixtures").glob("[!_]*.py"))
    # `make test` doesn't install Playwright.
    if path.stem != "browser" or find_spec("playwright")
]


def pytest_configure() -> None:
    """Let the tests' processes get Ctrl-C. A shell's background job ignores it, as would they."""
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_sessionstart() -> None:
    """Pause garbage collection while pytest imports the tests, which it would slow by a sixth."""
    gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    """Exempt the modules and the thousands of collected tests from garbage collection."""
    gc.collect()
    gc.freeze()
    gc.enable()
