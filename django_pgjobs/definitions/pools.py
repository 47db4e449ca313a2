"""The pools in which a worker can run a handler, and how many threads they have."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from ..conf import PgJobsSettings
    from .definition import JobDefinition

#: Threads in the worker process.
THREADS: Final = "threads"

#: An event loop in the worker process, for ``async def`` handlers.
ASYNC: Final = "async"

#: Child processes, for handlers that are CPU-bound or may crash.
PROCESSES: Final = "processes"

POOLS: Final = (THREADS, ASYNC, PROCESSES)

#: One for a short job, and two for long jobs that took theirs before they were known to be long.
_SPARE_THREADS: Final = 3


def count_spare_threads(
    settings: PgJobsSettings, pools: Iterable[int], *, is_default: bool
) -> int:
    """Return the threads beyond a worker's concurrency. One that was chosen is a maximum.

    There is only one if any of Django's connection ``pools`` may be too small for more.
    """
    if not (settings.fair_names and is_default):
        return 0
    needed = settings.concurrency + _SPARE_THREADS + settings.async_threads
    return _SPARE_THREADS if all(size >= needed for size in pools) else 1


def count_threads(settings: PgJobsSettings, jobs: Iterable[JobDefinition], threads: int) -> int:
    """Return the size that Django's connection pool needs: ``threads`` plus the event loop's."""
    has_loop = any(job.is_async and job.pool in {None, ASYNC} for job in jobs)
    return threads + (settings.async_threads if has_loop else 0)
