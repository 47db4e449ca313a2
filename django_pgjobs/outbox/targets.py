"""Targets: where events go, as PGJOBS["OUTBOX"] configures them."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from functools import cache
from typing import Any, Final, Generic, TypeVar
from weakref import WeakKeyDictionary

from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.utils.module_loading import import_string

from ..conf import get_settings
from ..suggestions import suggest
from .events import Event

T = TypeVar("T")

#: Attempts of an event. While its target is down, the circuit breaker opens and none is spent.
_ATTEMPTS: Final = 100


class _Target(ABC):
    """Base class of targets.

    Args:
        name: in ``PGJOBS["OUTBOX"]``.

    Attributes:
        source: of its events, see Event.
        address: of events for which the caller gives none; None for what their type says.
        queue: of the jobs that publish them; None for the default queue.
        max_attempts: of these jobs.
    """

    source: str
    address: str | None
    queue: str | None
    max_attempts: int

    def __init__(self, name: str) -> None:
        self.name = name

    def address_of(self, event_type: str, address: str | None) -> str:
        """Return where in the target an event goes.

        Args:
            event_type: of the event.
            address: that the caller has given, if any.

        Raises:
            ValueError: the target does not have such an address. The message says what it needs.
        """
        return address or self.address or event_type

    def host_of(self, address: str) -> str | None:
        """Return what may be down without the rest of the target; None if nothing can."""
        return None


class Target(_Target):
    """A system that takes events. Used by several threads at a time."""

    @abstractmethod
    def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events, and return for each None when the other side has it for good, or the error.

        No two of them have the same key and host, so their order does not matter.
        """


class AsyncTarget(_Target):
    """The same with a client for asyncio. Used in one event loop."""

    @abstractmethod
    async def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """As ``Target.send``."""


class PerLoop(Generic[T]):
    """A client for each event loop, made when it is first needed. A client cannot change loops.

    Args:
        live: an asynchronous generator that makes a client, yields it once, and then closes it.
            asyncio ends the generator with its loop.
    """

    def __init__(self, live: Callable[[], AsyncGenerator[T, None]]) -> None:
        self._live = live
        self._lives: WeakKeyDictionary[
            asyncio.AbstractEventLoop, tuple[AsyncGenerator[T, None], asyncio.Future[T]]
        ] = WeakKeyDictionary()

    async def get(self) -> T:
        """Return the client of the running loop. After an error the next call tries again."""
        loop = asyncio.get_running_loop()
        if loop not in self._lives:
            life = self._live()
            self._lives[loop] = life, asyncio.ensure_future(anext(life))
        life, client = self._lives[loop]
        try:
            return await asyncio.shield(client)
        except BaseException:
            if client.done() and self._lives.get(loop) == (life, client):
                del self._lives[loop]
            raise

    async def close(self) -> None:
        """Close the client of the running loop. The next call makes another one."""
        life, _ = self._lives.pop(asyncio.get_running_loop(), (None, None))
        if life is not None:
            await life.aclose()


@cache
def get_target(name: str) -> Target | AsyncTarget:
    """Return the target called ``name``. There is one in each process.

    Raises:
        ImproperlyConfigured: there is none, or its settings make no sense.
    """
    configured = get_settings().outbox or {}
    if name not in configured:
        raise ImproperlyConfigured(
            f"PGJOBS['OUTBOX'] has no target {name!r}. {suggest(name, sorted(configured))}"
        )
    return _make(name, configured[name])


def _make(name: str, configured: Mapping[str, Any]) -> Target | AsyncTarget:
    where = f"PGJOBS['OUTBOX'][{name!r}]"
    if not isinstance(configured, Mapping) or not isinstance(configured.get("BACKEND"), str):
        raise ImproperlyConfigured(f"{where} must be a dict with a BACKEND, a dotted path.")
    options = {key.lower(): value for key, value in configured.items()}
    own = {
        "source": options.pop("source", get_settings().schedule_owner),
        "address": options.pop("address", None),
        "queue": options.pop("queue", None),
        "max_attempts": options.pop("max_attempts", _ATTEMPTS),
    }
    try:
        backend = import_string(options.pop("backend"))
        target = backend(name, **options)
    except ImportError as error:
        raise ImproperlyConfigured(f"{where}: {error}.") from error
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"{where}: {error}") from error
    if not isinstance(target, (Target, AsyncTarget)):
        raise ImproperlyConfigured(f"{where}: {backend!r} is neither a Target nor an AsyncTarget.")
    for attribute, value in own.items():
        setattr(target, attribute, value)
    return target


def _forget(*, setting: str, **kwargs: Any) -> None:
    if setting == "PGJOBS":
        get_target.cache_clear()


setting_changed.connect(_forget, dispatch_uid="django_pgjobs.outbox")
