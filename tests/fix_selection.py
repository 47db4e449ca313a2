"""Select tests by tier and part, and divide them among the workers of pytest-xdist."""

from __future__ import annotations

import math
import os
import re
from argparse import ArgumentTypeError
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path
from zlib import crc32

import pytest

from tests.tiers import TIERS, tier_of

#: They share the connections of one server.
MOST_WORKERS = 8


def parse_tiers(text: str) -> list[str]:
    tiers = list(TIERS) if text == "all" else text.split(",")
    if not set(tiers) <= set(TIERS):
        raise ArgumentTypeError(f"{text!r} is neither 'all' nor some of {','.join(TIERS)}")
    return tiers


def parse_part(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise ArgumentTypeError(f"{text!r} is not a part, such as 2/6")
    return int(match[1]), int(match[2])


def is_in_part(test_id: str, part: tuple[int, int]) -> bool:
    """Return whether a test is in a part. A file stays together, for its costly fixtures."""
    number, parts = part
    file = test_id.partition("::")[0]
    return crc32(file.encode()) % parts == number - 1


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        dest="tiers",
        type=parse_tiers,
        default=["quick", "standard", "slow"],
        help=f"run some of {','.join(TIERS)}, or all; defaults to the first three",
    )
    parser.addoption(
        "--part", type=parse_part, default=(1, 1), help="run one part of the files, such as 2/6"
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Don't import the other tests for ``make test``, which doesn't install what they need."""
    if config.option.tiers != ["quick"]:
        return None
    files = collection_path.rglob("test_*.py") if collection_path.is_dir() else [collection_path]
    if any(b"mark.quick" in file.read_bytes() for file in files):
        return None
    return True


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> Generator[None, int, int]:
    """Return one worker per core, or two with the slower tests, which often wait."""
    cores = yield
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return cores
    per_core = 1 if set(config.option.tiers) <= {"quick", "standard"} else 2
    return min(per_core * cores, MOST_WORKERS)


# After pytest-django has sorted them.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    def is_selected(item: pytest.Item) -> bool:
        return tier_of(item) in config.option.tiers and is_in_part(item.nodeid, config.option.part)

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)
    if hasattr(config, "workerinput"):
        items[:] = slow_first(items, config.workerinput["workercount"])


def slow_first(items: list[pytest.Item], workers: int) -> list[pytest.Item]:
    """Start each worker with its share of the slow tests, so that only short ones get stolen.

    The slow tests of a file stay together, because they may share a costly fixture.
    """
    slow_by_file = defaultdict(list)
    others = []
    for item in items:
        if tier_of(item) == "slow":
            slow_by_file[item.path].append(item)
        else:
            others.append(item)
    files = list(slow_by_file.values())
    size = math.ceil(len(items) / workers)
    ordered = []
    for number in range(workers):
        share = [item for file in files[number::workers] for item in file]
        room = max(size - len(share), 0)
        ordered += share + others[:room]
        del others[:room]
    return ordered
