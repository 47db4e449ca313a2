"""A fake client for the APIs that the workflows call: a bank, an airline, a mail server."""

from __future__ import annotations

from typing import Any

#: Every call so far: its endpoint and its arguments.
calls: list[tuple[Any, ...]] = []

#: The next responses of each endpoint. An exception is raised.
responses: dict[str, list[Any]] = {}


class ApiError(Exception):
    """The service has refused a call."""


def call_api(endpoint: str, *arguments: Any) -> Any:
    """Record a call, and return the endpoint's next response, if it has one."""
    calls.append((endpoint, *arguments))
    response = responses[endpoint].pop(0) if responses.get(endpoint) else None
    if isinstance(response, Exception):
        raise response
    return response
