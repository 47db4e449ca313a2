"""Run the startup hooks in a thread, so that a slow one can't hang a worker or its shutdown."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from threading import Thread
from time import monotonic
from typing import Final

from django.db import connections

from ..definitions.process_hooks import call_hooks, pending_hooks
from ..utils.script_prefix import apply_script_prefix
from .frames import stack_of_thread

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds that all hooks together may take.
_TIMEOUT: Final = 120.0

#: Seconds between checks for a shutdown while the hooks run.
_CHECK_EVERY: Final = 0.1

#: The latest thread that has called hooks, by process id.
_threads: Final[dict[int, Thread]] = {}


def start_hooks(**signal_arguments: object) -> Thread | None:
    """Start calling the pending ``on_process_start`` hooks, unless a thread already is.

    Return that thread, or None if no hook is pending. The arguments are ignored, so that this can
    be a signal receiver.
    """
    if not pending_hooks():
        return None
    thread = _threads.get(os.getpid())
    if thread is None or not thread.is_alive():
        thread = _threads[os.getpid()] = Thread(
            target=_call_pending_hooks, name="pgjobs-hooks", daemon=True
        )
        thread.start()
    return thread


def prepare_process(
    is_stopped: Callable[[], bool] = lambda: False, timeout: float = _TIMEOUT
) -> bool:
    """Wait for the pending hooks, and return whether this process may run jobs."""
    if (thread := start_hooks()) is None:
        return True
    deadline = monotonic() + timeout
    while thread.is_alive() and not is_stopped():
        if monotonic() >= deadline:
            message = "An on_process_start hook is still running after %.0f s. Its stack:\n%s"
            logger.error(message, timeout, stack_of_thread(thread.ident))
            break
        thread.join(_CHECK_EVERY)
    return not pending_hooks()


def _call_pending_hooks() -> None:
    try:
        apply_script_prefix()
        call_hooks()
    except BaseException:
        logger.exception("An on_process_start hook failed, so this process can't run jobs.")
    finally:
        connections.close_all()
