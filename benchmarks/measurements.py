"""``measurements``: what the statistics cost a worker, with jobs that do nothing."""

from __future__ import annotations

from contextlib import ExitStack
from statistics import median
from typing import Final

from .context import Context
from .database import our_database
from .turns import ratio_of, take_turns, time_sliced
from .worker import worker

#: The module that each worker runs.
_PROGRAMS: Final = {"without": "benchmarks.unmeasured", "with": "django"}

#: Turns per pair of workers. With more, differences between their tables dominate the result.
_TURNS: Final = 40


def run(context: Context) -> None:
    """Measure, print and record jobs/s, the two in turns."""
    rates: dict[str, list[float]] = {name: [] for name in _PROGRAMS}
    for _ in range(context.pick(15, 1)):
        for name, values in _take_turns(context).items():
            rates[name] += values
    for name, values in rates.items():
        row = {"statistics": name, "jobs/s": median(values)}
        context.report.add("measurements", row | ratio_of(values, rates["without"]))
    context.report.print_table(
        "measurements",
        "measurements: jobs/s of one process, jobs that do nothing",
        ["statistics", "jobs/s", "ratio", "margin"],
    )


def _take_turns(context: Context) -> dict[str, list[float]]:
    """Return the rates of two new workers, each with a new database."""
    with ExitStack() as stack:
        ways = {}
        for name, module in _PROGRAMS.items():
            url = stack.enter_context(our_database(context.server_url, f"measurements_{name}"))
            child = stack.enter_context(worker(program=("-m", module)))
            ways[name] = stack.enter_context(time_sliced(child, url))
        return take_turns(ways, _TURNS)
