"""What an embedded worker needs to know about gunicorn and uvicorn.

Neither passes its server object to the application, but both install one of that object's methods
as the SIGTERM handler. Only gunicorn's own ASGI worker leaves that signal to its event loop.
"""

from __future__ import annotations

import inspect
import os
import signal
import sys
import threading
from asyncio import AbstractEventLoop
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic, sleep
from typing import Any, Final

from ..worker.frames import frames_of_thread, read_local

#: Seconds that uvicorn may take from loading the application to listening.
_LISTENS_WITHIN: Final = 60.0
_CHECK_EVERY: Final = 0.1


@dataclass(frozen=True, slots=True)
class RequestLimit:
    """A web server's ``max_requests``, after which it replaces the process."""

    is_reached: Callable[[], bool]
    end_process: Callable[[], None]


def take_over_request_limit() -> RequestLimit | None:
    """Turn off the server's request limit, if it has one. The caller must then enforce it."""
    if server := _find_server("gunicorn.workers."):
        return _take_from_gunicorn(server)
    if server := _find_server("uvicorn."):
        return _take_from_uvicorn(server)
    if server := _find_gunicorn_asgi():
        # This server counts a request only when the request ends.
        return _take_from_gunicorn(server, uncounted=1)
    return None


def _take_from_gunicorn(server: Any, *, uncounted: int = 0) -> RequestLimit | None:
    limit = getattr(server, "max_requests", sys.maxsize)
    if limit == sys.maxsize:
        return None
    server.max_requests = sys.maxsize
    return RequestLimit(
        is_reached=lambda: server.nr + uncounted >= limit,
        # Only a signal wakes a process that is waiting for a connection.
        end_process=lambda: os.kill(os.getpid(), signal.SIGTERM),
    )


def _take_from_uvicorn(server: Any) -> RequestLimit | None:
    # Newer versions of uvicorn keep a copy of the limit on the server, with jitter added.
    owner = server if "limit_max_requests" in vars(server) else server.config
    limit = getattr(owner, "limit_max_requests", None)
    if limit is None or limit >= sys.maxsize:
        return None
    owner.limit_max_requests = None
    return RequestLimit(
        # uvicorn counts a request only when the request ends.
        is_reached=lambda: server.server_state.total_requests + 1 >= limit,
        end_process=lambda: setattr(server, "should_exit", True),
    )


def may_become_uvicorn() -> bool:
    """Return whether uvicorn may be about to serve in this process.

    Not under gunicorn, which may fork first, and has a hook that can start the worker.
    """
    return "uvicorn" in sys.modules and "gunicorn.arbiter" not in sys.modules


def wait_for_uvicorn() -> AbstractEventLoop | None:
    """Return uvicorn's event loop once it listens in this process, or None if it never does.

    This polls, because Django rejects the lifespan events with which an ASGI server announces it.
    """
    deadline = monotonic() + _LISTENS_WITHIN
    while monotonic() < deadline:
        server = _find_server("uvicorn.")
        if getattr(server, "started", False):
            loop: AbstractEventLoop = server.servers[0].get_loop()
            return loop
        sleep(_CHECK_EVERY)
    return None


def _find_server(package: str) -> Any:
    """Return the server object that handles SIGTERM, if it comes from ``package``, or None.

    The handler may be wrapped in one of ours.
    """
    handler: Any = signal.getsignal(signal.SIGTERM)
    method = inspect.unwrap(handler)
    if inspect.ismethod(method) and method.__module__.startswith(package):
        return method.__self__
    return None


def _find_gunicorn_asgi() -> Any:
    """Return the object of gunicorn's ``-k asgi``, whose ``run`` method runs the event loop."""
    if "gunicorn.workers.gasgi" not in sys.modules:
        return None
    for frame in frames_of_thread(threading.main_thread().ident):
        place = frame.f_globals.get("__name__"), frame.f_code.co_name
        if place == ("gunicorn.workers.gasgi", "run"):
            return read_local(frame, "self")
    return None
