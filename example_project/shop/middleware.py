"""Request context for jobs: the admin shows with each job who has caused it."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar

from django.http import HttpRequest, HttpResponse

View = Callable[[HttpRequest], HttpResponse]

_request: ContextVar[HttpRequest | None] = ContextVar("request", default=None)


def remember_request(get_response: View) -> View:
    """Return a middleware that keeps the request where ``request_meta`` finds it."""

    def middleware(request: HttpRequest) -> HttpResponse:
        token = _request.set(request)
        try:
            return get_response(request)
        finally:
            _request.reset(token)

    return middleware


def request_meta() -> dict[str, object]:
    """Return the user and the id that a proxy has given the request, where there are such."""
    request = _request.get()
    if request is None:
        return {}
    known = {"user": request.user.pk, "request_id": request.headers.get("X-Request-ID")}
    return {name: value for name, value in known.items() if value is not None}
