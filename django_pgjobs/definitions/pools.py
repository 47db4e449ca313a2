"""Names of the pools in which a worker can run a handler."""

from __future__ import annotations

from typing import Final

#: Threads in the worker process.
THREADS: Final = "threads"

#: An event loop in the worker process, for ``async def`` handlers.
ASYNC: Final = "async"

#: Child processes, for handlers that are CPU-bound or may crash.
PROCESSES: Final = "processes"

POOLS: Final = (THREADS, ASYNC, PROCESSES)
