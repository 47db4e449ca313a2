"""The embedded worker: runs jobs in threads of the web process, for small projects or development.

Threads don't survive a fork, so the worker starts only in a process that serves: on its first
request, from a hook of gunicorn, or when uvicorn listens. Each such process gets its own worker.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Collection, Mapping
from typing import Final

from django.core.signals import request_started

from ..conf import get_settings
from ..exceptions import OperationError
from ..producer.guards.mistakes import worker_check
from ..worker.options import (
    COMMAND_CONCURRENCY,
    WorkerOptions,
    find_memory_per_worker,
    parse_queue_names,
)
from ..worker.startup import note_embedding
from .lifecycle import EmbeddedWorker

#: The default is low, because jobs compete with requests for the CPU.
_CONCURRENCY: Final = 2

_UID: Final = "django_pgjobs.embedded"

#: One for each call of ``run_worker_here``. Only the first ever starts.
_workers: Final[list[EmbeddedWorker]] = []


def run_worker_here(
    *,
    queues: Mapping[str, int] | None = None,
    exclude_queues: Collection[str] = (),
    concurrency: int | None = None,
    maintains: bool = True,
) -> None:
    """Run jobs in threads of this process, starting with its next request or with uvicorn.

    Call this in ``wsgi.py`` or ``asgi.py``. The worker shuts down gracefully when the process
    exits or gets SIGTERM. It logs to standard error, unless ``LOGGING`` has a handler for it.

    Args:
        queues: The queues to serve, with their weights. Defaults to all queues.
        exclude_queues: Serve all queues except these.
        concurrency: How many jobs to run at once. Defaults to 2, or to 1 if memory is short and
            ``PGJOBS["FOLLOW_MEMORY_LIMIT"]`` is on. Only the default comes with a spare thread.
        maintains: Whether to also run maintenance: cron schedules, retries of lost jobs and so on.

    Raises:
        OperationError: ``concurrency`` or ``exclude_queues`` is invalid.
    """
    is_default = concurrency is None
    if concurrency is None:
        concurrency = _CONCURRENCY
    if type(concurrency) is not int or concurrency < 1:
        raise OperationError(f"concurrency must be a positive integer, not {concurrency!r}.")
    try:
        excluded = parse_queue_names(exclude_queues)
    except ValueError as error:
        raise OperationError(f"exclude_queues: {error}") from None
    if excluded and queues is not None:
        raise OperationError("exclude_queues can't be combined with queues.")
    # Remember the calling module, so that child processes can load the project through it too.
    note_embedding(sys._getframe(1).f_globals)
    # Turn off the warning under DEBUG that no worker is running.
    worker_check.acquire(blocking=False)
    settings = get_settings()
    # A chosen number of processes is a maximum, and the process pool takes one of them.
    max_processes = settings.process_concurrency
    commands = max_processes - 1 if max_processes else COMMAND_CONCURRENCY
    # Only the default concurrency shrinks to fit the memory.
    memory_bytes = find_memory_per_worker(settings, _count_web_processes()) if is_default else None
    options = WorkerOptions(
        queues=queues,
        excluded_queues=excluded,
        is_strict=False,
        concurrency=concurrency,
        async_concurrency=concurrency,
        settings=settings,
        is_embedded_default=is_default,
        process_concurrency=1,
        command_concurrency=min(concurrency, commands),
        memory_bytes=memory_bytes,
    )
    worker = EmbeddedWorker(options, maintains=maintains)
    _workers.append(worker)
    request_started.connect(worker.note_request, weak=False, dispatch_uid=_UID)
    worker.handle_default_sigterm()
    worker.wrap_gunicorn_sigterm()
    if worker is _workers[0]:
        worker.start_with_uvicorn()


def start_worker() -> None:
    """Start the worker of ``run_worker_here()`` now, instead of with the next request.

    Call this in gunicorn's ``post_worker_init`` hook, so that jobs and schedules run after a
    restart even if nobody visits the site. Don't call it in ``wsgi.py``, which a server may load
    before it forks. If the worker is already running, nothing happens.

    Raises:
        OperationError: ``run_worker_here()`` has not been called.
    """
    if not _workers:
        raise OperationError(
            "start_worker() found no worker to start. Call run_worker_here() in wsgi.py, and "
            "start_worker() after that is loaded, as in gunicorn's post_worker_init hook."
        )
    worker = _workers[0]
    # With --preload, uvicorn's worker class has reset the handler since run_worker_here().
    worker.handle_default_sigterm()
    worker.ensure_started()


def _count_web_processes() -> int:
    """Return how many processes share the memory. Both gunicorn and uvicorn read this variable."""
    text = os.environ.get("WEB_CONCURRENCY", "").strip()
    return max(1, int(text)) if text.isdecimal() else 1
