"""Jobs that report their database session."""

from __future__ import annotations

from asgiref.sync import sync_to_async

from django_pgjobs import job
from tests.acceptance.fork_jobs import FORK, backend_pid


@job(max_attempts=1)
def session_of_thread() -> int:
    """Return the session of a handler in the thread pool."""
    return backend_pid()


@job(queue="apart", pool="processes", max_attempts=1)
def session_of_process() -> int:
    """Return the session of a handler in the process pool."""
    return backend_pid()


@job(max_attempts=1)
async def session_of_loop() -> int:
    """Return the session of an async handler."""
    return await sync_to_async(backend_pid)()


@job(max_attempts=1)
def session_of_fork() -> int:
    """Return the session of a forked child, while the previous job's session is idle."""
    with FORK.Pool(1) as pool:
        return pool.apply(backend_pid)
