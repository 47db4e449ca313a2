"""What Python does at exit, for a forked process that ends with ``os._exit()``."""

from __future__ import annotations

import atexit
import threading
import weakref


def run_exit_functions() -> None:
    """Wait for the threads that aren't daemons, and then call the ``atexit`` functions."""
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()


def leave_finalizers_to_parent() -> None:
    """Keep a forked process from running its parent's ``weakref.finalize`` callbacks at exit.

    They would remove what the parent and its other children still use, such as a
    TemporaryDirectory.
    """
    for finalizer in list(getattr(weakref.finalize, "_registry", ())):
        finalizer.atexit = False
