"""Workers in a process whose standard library gevent or eventlet has monkey patched.

If threads are greenlets, most jobs run in them. Two kinds run in the process pool instead:

- Jobs with a timeout, which would never reach a greenlet.
- Async jobs. All greenlets would see their event loop as running, so Django would refuse the
  queries of every other job and request.

If threads are real, a timeout may hit a thread's hub instead of the handler, which is then
abandoned after the grace period.
"""

from __future__ import annotations

import logging
import queue
import sys
import threading
from typing import Final

from django.db import DEFAULT_DB_ALIAS, connections

from ..adapters.psycopg import wait_cooperatively

logger = logging.getLogger("django_pgjobs.worker")

_PATCHERS: Final = {"gevent.monkey": "is_module_patched", "eventlet.patcher": "is_monkey_patched"}

_THREADS: Final = ("thread", "threading")
_WAITS: Final = ("time", "socket", "select")


def is_patched() -> bool:
    """Return whether a handler would run in a greenlet, or wait in one."""
    return _find_patcher(*_THREADS, *_WAITS) is not None


def has_green_threads() -> bool:
    """Return whether this process's threads are greenlets."""
    return _find_patcher(*_THREADS) is not None


def explain_broken_threads() -> str | None:
    """Return how the patches have made threads unusable, or None if a worker can run."""
    patcher = _find_patcher(*_THREADS)
    if patcher and _threads_share_connections():
        return (
            f"{patcher} has patched the standard library after Django was imported, so all jobs "
            "would share one database connection. Apply the patches first, or not in a worker."
        )
    if not patcher and queue.SimpleQueue.__module__.startswith("gevent"):
        return (
            "gevent.monkey has patched queues but not threads, which then can't wait for each "
            "other. Pass queue=False to patch_all(), or don't apply the patches in a worker."
        )
    return None


def adapt_to_patches() -> None:
    """Keep a greenlet that waits for the database from blocking all others."""
    if has_green_threads():
        wait_cooperatively()


def warn_of_patches() -> None:
    """Warn if the patches change how jobs run."""
    if patcher := _find_patcher(*_THREADS, *_WAITS):
        logger.warning(
            "%s has patched the standard library, so handlers in this process can't be "
            "interrupted. %s If you can, run manage.py pgjobs_worker without monkey patching.",
            patcher,
            "Async jobs and jobs with a timeout or DEFAULT_TIMEOUT run in child processes instead."
            if has_green_threads()
            else "One that misses its timeout is abandoned.",
        )


def _threads_share_connections() -> bool:
    thread_connections = []
    thread = threading.Thread(
        target=lambda: thread_connections.append(connections[DEFAULT_DB_ALIAS])
    )
    thread.start()
    thread.join()
    return connections[DEFAULT_DB_ALIAS] in thread_connections


def _find_patcher(*modules: str) -> str | None:
    for patcher, function in _PATCHERS.items():
        has_patched = getattr(sys.modules.get(patcher), function, None)
        if has_patched and any(map(has_patched, modules)):
            return patcher
    return None
