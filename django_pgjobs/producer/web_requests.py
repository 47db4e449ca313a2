"""Note whether a web request has enqueued a job, so that the template tags never repeat it."""

from __future__ import annotations

import threading
from types import SimpleNamespace
from typing import Any, Final

from django.core.signals import request_finished, request_started
from django.dispatch import receiver

_KEY: Final = "django_pgjobs.request"

# Not a context variable: a view's subtasks have their own, but query in the request's thread.
_thread: Final = threading.local()


@receiver([request_started, request_finished])
def _reset(environ: Any = None, scope: Any = None, **kwargs: Any) -> None:
    _thread.request = None
    if (carrier := environ or scope) is not None:
        # An async view renders in another thread, and finds this through its request.
        _thread.request = carrier[_KEY] = SimpleNamespace(has_enqueued=False)


def note_enqueue() -> None:
    """Mark the request that this thread is serving, if any."""
    if request := getattr(_thread, "request", None):
        request.has_enqueued = True


def has_enqueued(request: object) -> bool:
    """Return whether ``request``, or else this thread's, has enqueued, even a duplicate."""
    carrier = getattr(request, "scope", None) or getattr(request, "META", {})
    found = carrier.get(_KEY) or getattr(_thread, "request", None)
    return bool(found and found.has_enqueued)
