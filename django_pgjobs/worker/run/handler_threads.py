"""Start a handler's threads without its context variables, on every build of Python.

Free-threaded Python copies them to each new thread. But a thread may outlive its job, as those of
a module's executor do. Its work for later jobs would then have the first job's tenant and shard,
and its queries would be refused for good if that job timed out.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from threading import Thread
from typing import Any

from ...handler.submitted_calls import parent_job
from ..process_changes import once, patch
from ..watchdog import IS_FREE_THREADED, empty_context_arguments


@once
def keep_context_from_threads() -> None:
    """Give an empty context to each thread that a handler creates without passing ``context``."""
    if IS_FREE_THREADED:
        patch(Thread, "__init__", _with_empty_context(Thread.__init__))


def _with_empty_context(initialize: Callable[..., None]) -> Callable[..., None]:
    @wraps(initialize)
    def initialize_thread(thread: Thread, /, *args: Any, **options: Any) -> None:
        if parent_job() is not None and options.get("context") is None:
            options |= empty_context_arguments()
        initialize(thread, *args, **options)

    return initialize_thread
