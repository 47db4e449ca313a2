"""Django's ``runserver``: which files it watches after an error, and how long jobs get at exit."""

from __future__ import annotations

import signal
import sys
import threading
from pathlib import Path
from traceback import walk_tb
from types import FrameType
from typing import Final

from django.urls import get_resolver
from django.utils import autoreload

from ..handler.errors import error_chain

#: Enough seconds to send an email, and few enough for the developer who is waiting.
_RELOAD_TIMEOUT: Final = 2.0

_interrupted: Final = threading.Event()
_terminated: Final = threading.Event()


def attach_to_reloader(reloader: autoreload.BaseReloader) -> None:
    """Have the reloader watch the modules that failed to load, and note why it exits."""
    # pgjobs_worker --reload has a reloader too, in another thread.
    if threading.current_thread() is threading.main_thread():
        reloader.extra_files.update(_find_failed_files())
        _watch_signal(signal.SIGINT, _interrupted)
        _watch_signal(signal.SIGTERM, _terminated)


def choose_shutdown_timeout() -> float | None:
    """Return the seconds that jobs get as this process exits, or None for the usual timeout."""
    if sys.argv[1:2] != ["runserver"] or _terminated.is_set():
        return None
    if _interrupted.is_set():
        # After Ctrl-C, the parent process kills this one within a quarter of a second.
        return 0.0
    return _RELOAD_TIMEOUT


def _find_failed_files() -> set[Path]:
    """Return the files in the traceback of a failed start.

    Django watches only the innermost. For a mistake in ``@job(…)``, that is one of ours.
    """
    try:
        autoreload.raise_last_exception()
        _ = get_resolver().urlconf_module
    except Exception as error:
        frames = (
            frame for cause in error_chain(error) for frame, _ in walk_tb(cause.__traceback__)
        )
        files = {Path(frame.f_code.co_filename) for frame in frames}
        return {file.resolve() for file in files if file.is_file()}
    return set()


def _watch_signal(watched: signal.Signals, received: threading.Event) -> None:
    previous = signal.getsignal(watched)
    if not callable(previous):
        return

    def handle(number: int, frame: FrameType | None) -> None:
        received.set()
        previous(number, frame)

    signal.signal(watched, handle)
