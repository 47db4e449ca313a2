"""The pools in which a worker can run a handler, and how many threads they have."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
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

#: Child processes for scheduled commands, which mostly wait, and so need no CPU each. A job cannot
#: declare this pool. A worker without it runs commands in its process pool.
COMMANDS: Final = "commands"

#: The pools whose handlers run outside the worker's own process.
CHILD_POOLS: Final = frozenset({PROCESSES, COMMANDS})

#: The threads that a worker gets beyond its concurrency, so that short jobs needn't wait for long
#: ones. One is for a short job, and two are for long jobs that took a spare thread before they
#: were known to be long.
_SPARE_THREADS: Final = 3


def choose_pool(definition: JobDefinition, default: str = THREADS) -> str:
    """Return the pool that suits a job. ``default`` is for sync handlers that declare none."""
    if definition.needs_fresh_process:
        return COMMANDS
    if definition.chunk is not None and default == PROCESSES:
        # A child process takes one job at a time, so it can't fill a chunk.
        default = THREADS
    return definition.pool or (ASYNC if definition.is_async else default)


def count_spare_threads(
    settings: PgJobsSettings,
    pools: Iterable[int],
    jobs: Iterable[JobDefinition] = (),
    *,
    is_default: bool,
) -> int:
    """Return how many threads a worker gets beyond its concurrency.

    Only the default concurrency gets spare threads, because one that the user has set is a
    maximum. Each thread may need a connection, so the smallest of Django's connection pools
    decides:

    - If it has room for all spare threads and the event loop's threads, the worker gets them all.
    - If it has room for one thread more than ``jobs`` need, the worker gets one.
    - Otherwise it gets none.

    Args:
        pools: The sizes of Django's connection pools.
        is_default: Whether the worker has the default concurrency.
    """
    if not is_default:
        return 0
    smallest = min(pools, default=inf)
    if smallest >= settings.concurrency + _SPARE_THREADS + settings.async_threads:
        return _SPARE_THREADS
    return 1 if smallest > count_threads(settings, jobs, settings.concurrency) else 0


def fit_threads(
    connections: int, threads: int, loop_threads: int, *, is_default: bool, is_loop_default: bool
) -> tuple[int, int]:
    """Lower the default numbers of threads, so that each can hold one of ``connections``.

    Return the size of the thread pool, and the number of the event loop's threads for the ORM. If
    both are defaults, the loop gets at most half of the connections. Neither drops to zero.

    Args:
        loop_threads: 0 if no job runs in the event loop.
        is_default: Whether ``threads`` is a default, and so may be lowered.
        is_loop_default: The same for ``loop_threads``.
    """
    if is_loop_default:
        room = connections - threads
        if is_default:
            room = max(room, connections // 2)
        loop_threads = min(loop_threads, max(1, room))
    if is_default:
        threads = min(threads, max(1, connections - loop_threads))
    return threads, loop_threads


def count_threads(settings: PgJobsSettings, jobs: Iterable[JobDefinition], threads: int) -> int:
    """Return the size that Django's connection pool needs: ``threads`` plus the event loop's."""
    has_loop = any(job.is_async and job.pool in {None, ASYNC} for job in jobs)
    return threads + (settings.async_threads if has_loop else 0)
