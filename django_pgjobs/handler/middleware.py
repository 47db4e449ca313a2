"""Import and validate the middleware factories in ``PGJOBS["MIDDLEWARE"]``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from .context import JobContext

#: Runs the remaining middleware and then the handler. In the event loop it is async.
GetResult = Callable[[JobContext], Any]

#: Makes a middleware that wraps the rest of the chain.
Factory = Callable[[GetResult], GetResult]


def find_factory(path: str) -> Factory:
    """Import the factory at a dotted path.

    Raises:
        ImproperlyConfigured: it cannot be imported, or is neither sync nor async capable.
    """
    try:
        factory: Any = import_string(path)
    except ImportError as error:
        raise ImproperlyConfigured(
            f"PGJOBS['MIDDLEWARE'] refers to {path!r}, which cannot be imported: {error}"
        ) from error
    if not callable(factory):
        raise ImproperlyConfigured(
            f"PGJOBS['MIDDLEWARE'] refers to {path!r}, which is not callable: {factory!r}. "
            "Use a function or class that takes get_result."
        )
    if not (can_run(factory, is_async=False) or can_run(factory, is_async=True)):
        raise ImproperlyConfigured(
            f"The middleware {path!r} has both sync_capable and async_capable set to False. At "
            "least one of them must be True."
        )
    return factory  # type: ignore[no-any-return]


def can_run(factory: Factory, *, is_async: bool) -> bool:
    """Return whether a factory supports async (or sync) handlers.

    This reads the attributes set by Django's decorators, such as ``sync_and_async_middleware``.
    An unmarked factory is sync only.
    """
    name, default = ("async_capable", False) if is_async else ("sync_capable", True)
    return bool(getattr(factory, name, default))
