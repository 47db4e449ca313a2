"""Print where the time of a run went, with ``--time-by-folder``."""

from __future__ import annotations

from collections import Counter
from itertools import chain
from pathlib import PurePosixPath

import pytest


def pytest_addoption(parser):
    parser.addoption(
        "--time-by-folder", action="store_true", help="print the tests' time by folder"
    )


def seconds_by_folder(reports):
    """Add up setups, calls and teardowns by the folder directly under ``tests/``."""
    seconds = Counter()
    for report in reports:
        folder = PurePosixPath(report.nodeid.partition("::")[0]).parent
        seconds["/".join(folder.parts[:2])] += report.duration
    return seconds


def pytest_terminal_summary(terminalreporter, config):
    if not config.option.time_by_folder:
        return
    reports = chain.from_iterable(terminalreporter.stats.values())
    seconds = seconds_by_folder(one for one in reports if isinstance(one, pytest.TestReport))
    terminalreporter.section("time by folder, added up over all workers")
    for folder, spent in seconds.most_common():
        terminalreporter.line(f"{spent:6.0f} s  {folder}")
