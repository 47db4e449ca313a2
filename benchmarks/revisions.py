"""``revisions``: regression check of the working tree against another commit, in turns.

Each side has its own database, with its own schema, and its own processes. Both have bare
settings, because an older commit may not know the recommended ones.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from .context import Context
from .database import database
from .peers.probe import VARIABLE
from .processes import CHECKOUT, ask, python, running
from .turns import ratio_of, take_turns, time_sliced

#: Functions of stopwatch.py.
_STEPS: Final = ("enqueue", "enqueue_in_atomic", "enqueue_in_bulk", "claim", "complete")


class Side:
    """A checkout with a database and a stopwatch process, as long as ``stack`` lasts."""

    def __init__(self, stack: ExitStack, checkout: Path, url: str) -> None:
        self.url = url
        variables = {
            "DATABASE_URL": url,
            "DJANGO_SETTINGS_MODULE": "benchmarks.settings",
            "BENCHMARK_BARE": "1",
            VARIABLE: f"{stack.enter_context(TemporaryDirectory())}/waits",
        }
        start = partial(running, environment=variables, checkout=checkout)
        self.worker = partial(start, python("-m", "django", "pgjobs_worker"))
        stopwatch = start(python("-m", "benchmarks.stopwatch"), output=subprocess.PIPE)
        self.time = partial(ask, stack.enter_context(stopwatch))


def run(context: Context) -> None:
    """Measure, print and record the ratios."""
    with ExitStack() as stack:
        old = _check_out(context.revision, Path(stack.enter_context(TemporaryDirectory())))
        sides = {
            name: Side(stack, checkout, stack.enter_context(database(context.server_url, name)))
            for name, checkout in (("old", old), ("new", CHECKOUT))
        }

        def compare(step: str) -> None:
            _compare(context, step, {name: partial(sides[name].time, step) for name in sides})

        for step in _STEPS:
            compare(step)
        workers = {name: stack.enter_context(side.worker()) for name, side in sides.items()}
        compare("wake_up")
        sliced = {name: time_sliced(workers[name], side.url) for name, side in sides.items()}
        _compare(context, "worker", {name: stack.enter_context(sliced[name]) for name in sides})
    context.report.print_table(
        "revisions",
        f"revisions: jobs/s of the working tree and of {context.revision} (goal: ratio ≥ 0.97)",
        ["what", "old", "new", "ratio", "margin"],
    )


def _compare(context: Context, what: str, ways: Mapping[str, Callable[[], float]]) -> None:
    rates = take_turns(ways, context.pick(80, 15))
    row = {"what": what} | {name: median(values) for name, values in rates.items()}
    context.report.add("revisions", row | ratio_of(rates["new"], rates["old"]))


def _check_out(revision: str, folder: Path) -> Path:
    """Fill a folder with the files of a revision, and today's stopwatch."""
    archive = folder / "revision.zip"
    command = ["git", "archive", "--output", str(archive), revision]
    subprocess.run(command, cwd=CHECKOUT, check=True)
    shutil.unpack_archive(archive, folder)
    shutil.copy(Path(__file__).with_name("stopwatch.py"), folder / "benchmarks")
    return folder
