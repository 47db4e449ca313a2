"""The jobs that keep a worker busy in ``mixed``, for all queues. Standard library only."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from .probe import VARIABLE

#: How many jobs there are, and how long each takes.
JOBS: Final = int(os.environ.get("BENCHMARK_LOAD_JOBS", "0"))
SECONDS: Final = float(os.environ.get("BENCHMARK_LOAD_SECONDS", "0"))

#: The size of the process pool that runs them, or 0 for the worker's ordinary ten slots.
PROCESSES: Final = int(os.environ.get("BENCHMARK_LOAD_PROCESSES", "0"))

#: Their tenant, or 0. If they have one, the short jobs have their name and another tenant.
TENANT: Final = int(os.environ.get("BENCHMARK_LOAD_TENANT", "0"))

_NAP: Final = 0.05


def start_marker(waits: Path) -> Path:
    """Return the file that exists once the first job has started."""
    return waits.with_suffix(".started")


def stop_marker(waits: Path) -> Path:
    """Return the file that ends the jobs early, so that the worker can shut down."""
    return waits.with_suffix(".stopped")


def naps() -> Iterator[float]:
    """Yield the sleeps of one job."""
    waits = Path(os.environ[VARIABLE])
    start_marker(waits).touch()
    for _ in range(round(SECONDS / _NAP)):
        if not stop_marker(waits).exists():
            yield _NAP
