"""Attach request details to jobs, so that the admin shows who enqueued each one."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar

from django.http import HttpRequest, HttpResponse

View = Callable[[HttpRequest], HttpResponse]

_request: ContextVar[HttpRequest | None] = ContextVar("request", default=None)


def remember_request(get_response: View) -> View:
    """Return a middleware that stores the current request for ``request_meta``."""

    def middleware(request: HttpRequest) -> HttpResponse:
        token = _request.set(request)
        try:
            return get_response(request)
        finally:
            _request.reset(token)

    return middleware


def request_meta() -> dict[str, object]:
    """Return the username and the proxy's request ID, omitting either if it is missing."""
    request = _request.get()
    if request is None:
        return {}
    known = {
        "user": request.user.get_username(),
        "request_id": request.headers.get("X-Request-ID"),
    }
    return {name: value for name, value in known.items() if value}
