"""Targets: the systems that receive events, as configured in ``PGJOBS["OUTBOX"]``."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from datetime import timedelta
from functools import cache
from typing import Any, Final, Generic, TypeVar
from weakref import WeakKeyDictionary

from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.utils.module_loading import import_string

from ..conf import get_settings
from ..exceptions import EventRefused
from ..parsing import parse_duration, parse_integer
from ..parsing.suggestions import suggest
from .events import Event

T = TypeVar("T")

#: The default ``max_attempts``. While a target is down, the circuit breaker stops the attempts.
_ATTEMPTS: Final = 100

#: How long a chunk waits for a failed client to close.
_CLOSE_SECONDS: Final = 3

#: The package to install for each module that a built-in target imports.
_LIBRARIES: Final = {
    "kombu": "kombu",
    "aiokafka": "aiokafka",
    "nats": "nats-py",
    "urllib3": "urllib3",
}


class _Target(ABC):
    """The base class of sync and async targets.

    Attributes:
        name: The target's key in ``PGJOBS["OUTBOX"]``.
        source: The ``source`` of its events.
        address: The default address of its events. None to use the event type.
        queue: The queue of the delivery jobs. None for the default queue.
        max_attempts: The ``max_attempts`` of the delivery jobs.
        max_event_age: An event that is still undelivered after this long is dead. None for never.
    """

    source: str
    address: str | None
    queue: str | None
    max_attempts: int
    max_event_age: timedelta | None = None

    #: Options that work but should be changed.
    _warnings: Sequence[str] = ()

    def __init__(self, name: str) -> None:
        self.name = name

    def address_of(self, event_type: str, address: str | None) -> str:
        """Return an event's destination, given the address that the caller passed, if any.

        Raises:
            ValueError: The address is not valid for this target. The message says what is.
        """
        return address or self.address or event_type

    def host_of(self, address: str) -> str | None:
        """Return the part of the target that can fail independently for this address, or None."""
        return None

    def _host_unless_default(self, host: str | None) -> str | None:
        """Return ``host``, or None if it is the host of the target's default address."""
        return None if self.address and host == self.host_of(self.address) else host

    def _belongs_to_customer(self, host: str | None) -> bool:
        """Return whether a host belongs to a customer, so that its failures send no alerts."""
        return False

    def _url_digest(self, address: str) -> str | None:
        """Return the hash that names an address's own circuit breaker, or None if it has none."""
        return None


class Target(_Target):
    """A system that receives events. Must be thread-safe."""

    @abstractmethod
    def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events. For each, return None once it is durably accepted, or else the error.

        No two of the events have the same key and host, so they can be sent in any order.
        """


class AsyncTarget(_Target):
    """A target with an asyncio client. Used from one event loop."""

    @abstractmethod
    async def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Async version of ``Target.send``."""


class PerLoop(Generic[T]):
    """Creates one client per event loop on first use, because a client can't move between loops.

    Args:
        lifespan: An async generator that creates a client, yields it once and then closes it.
            asyncio finalizes the generator when its loop shuts down.
    """

    def __init__(self, lifespan: Callable[[], AsyncGenerator[T, None]]) -> None:
        self._lifespan = lifespan
        self._clients: WeakKeyDictionary[
            asyncio.AbstractEventLoop, tuple[AsyncGenerator[T, None], asyncio.Future[T]]
        ] = WeakKeyDictionary()
        self._closing: set[asyncio.Future[None]] = set()

    async def get(self) -> T:
        """Return the running loop's client. If creating it fails, the next call tries again."""
        loop = asyncio.get_running_loop()
        if loop not in self._clients or _has_failed(self._clients[loop][1]):
            generator = self._lifespan()
            self._clients[loop] = generator, asyncio.ensure_future(anext(generator))
        return await asyncio.shield(self._clients[loop][1])

    async def discard(self, client: T) -> None:
        """Close a client, unless another chunk has done so. The next ``get`` creates a new one."""
        loop = asyncio.get_running_loop()
        if loop not in self._clients:
            return
        generator, current = self._clients[loop]
        if current.done() and not _has_failed(current) and current.result() is client:
            del self._clients[loop]
            # Closing may wait for the server, so it continues in the background if it is slow.
            closing = asyncio.ensure_future(generator.aclose())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)
            await asyncio.wait([closing], timeout=_CLOSE_SECONDS)


def _has_failed(future: asyncio.Future[Any]) -> bool:
    return future.done() and (future.cancelled() or future.exception() is not None)


def list_warnings(target: Target | AsyncTarget) -> list[str]:
    """Return what the system checks should say about a target whose options are valid."""
    return [f"PGJOBS['OUTBOX'][{target.name!r}]: {warning}" for warning in target._warnings]


@cache
def get_target(name: str) -> Target | AsyncTarget:
    """Return the target called ``name``. Each process has one instance of it.

    Raises:
        ImproperlyConfigured: There is no such target, or its settings are invalid.
    """
    configured = get_settings().outbox or {}
    if name not in configured:
        raise ImproperlyConfigured(
            f"PGJOBS['OUTBOX'] has no target {name!r}. {suggest(name, sorted(configured))}"
        )
    return _make(name, configured[name])


def _make(name: str, configured: Mapping[str, Any]) -> Target | AsyncTarget:
    """Create a target from its settings. Options that all targets share become attributes."""
    where = f"PGJOBS['OUTBOX'][{name!r}]"
    if not isinstance(configured, Mapping) or not isinstance(configured.get("BACKEND"), str):
        raise ImproperlyConfigured(f"{where} must be a dict whose BACKEND is a dotted path.")
    options = {key.lower(): value for key, value in configured.items()}
    attributes = {
        "source": options.pop("source", get_settings().schedule_owner),
        "address": options.pop("address", None),
        "queue": options.pop("queue", None) or None,
        "max_attempts": options.pop("max_attempts", _ATTEMPTS),
    }
    try:
        attributes["max_attempts"] = _parse_attempts(attributes["max_attempts"])
        if "max_event_age" in options:
            age = options.pop("max_event_age")
            age = None if age in (None, "") else parse_duration(age)
            attributes["max_event_age"] = age
            if age is not None and age <= timedelta(0):
                raise ValueError(f"MAX_EVENT_AGE must be positive or None, not {age}.")
        backend = import_string(options.pop("backend"))
        target = backend(name, **options)
    except ImportError as error:
        library = _LIBRARIES.get(error.name or "")
        hint = f" Install it: pip install {library}" if library else ""
        raise ImproperlyConfigured(f"{where}: {error}.{hint}") from error
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"{where}: {error}") from error
    if not isinstance(target, (Target, AsyncTarget)):
        raise ImproperlyConfigured(f"{where}: {backend!r} is neither a Target nor an AsyncTarget.")
    for attribute, value in attributes.items():
        setattr(target, attribute, value)
    return target


def _parse_attempts(option: Any) -> Any:
    """Parse ``MAX_ATTEMPTS`` if it is a string, as from the environment. Blank is the default."""
    return parse_integer(option.strip() or _ATTEMPTS) if isinstance(option, str) else option


def _clear_cache(*, setting: str, **kwargs: Any) -> None:
    if setting == "PGJOBS":
        get_target.cache_clear()


setting_changed.connect(_clear_cache, dispatch_uid="django_pgjobs.outbox")


def refusal_error(message: str, *, is_outage: bool = False) -> EventRefused:
    """Return the error for a refused event. Only an outage counts against the target's breaker."""
    error = EventRefused(message)
    error.is_outage = is_outage
    return error
