"""Fixtures live in modules beside this one, named ``fix_*.py``, one for each concern."""

from __future__ import annotations

import gc
import math
import os
from collections.abc import Generator
from importlib.util import find_spec
from pathlib import Path

import pytest

pytest_plugins = [
    f"{__package__}.{path.stem}"
    for path in sorted(Path(__file__).parent.glob("fix_*.py"))
    # `make test` doesn't install Playwright.
    if path.stem != "fix_browser" or find_spec("playwright")
]

#: They share the connections of one server.
MOST_WORKERS = 8


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> Generator[None, int, int]:
    """Return two workers per core, or one for the light tests, which seldom wait."""
    cores = yield
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return cores
    per_core = 1 if config.option.markexpr in {"quick", "light"} else 2
    return min(per_core * cores, MOST_WORKERS)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start each pytest-xdist worker with its share of the process tests.

    They take seconds, and the others can be stolen when a worker has nothing left.
    """
    workers = getattr(config, "workerinput", {}).get("workercount", 1)
    long = [item for item in items if item.get_closest_marker("process")]
    short = [item for item in items if not item.get_closest_marker("process")]
    size = math.ceil(len(items) / workers)
    items.clear()
    for number in range(workers):
        items += (share := long[number::workers])
        items += short[: size - len(share)]
        del short[: size - len(share)]


def pytest_sessionstart() -> None:
    """Pause garbage collection while pytest imports the tests, which it would slow by a sixth."""
    gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    """Exempt the modules and the thousands of collected tests from garbage collection."""
    gc.collect()
    gc.freeze()
    gc.enable()
