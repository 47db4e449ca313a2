"""A kombu transport that only publishes: each message of a Celery task becomes a job."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from time import monotonic
from typing import Any, TypeVar

from django import db
from django.core.exceptions import ImproperlyConfigured
from kombu import exceptions
from kombu.transport import virtual

from ..exceptions import EnqueueError
from ..store.outages import is_unavailable
from . import control, revoking
from .bus_channel import BusChannel
from .connections import ONE_RETRY, call_blocking, call_retrying
from .delivery import hold_retry
from .loading import add_scheme
from .sending import Outgoing
from .waiting import guard_results

add_scheme()

T = TypeVar("T")


class BrokerUnavailable(db.OperationalError, exceptions.OperationalError):  # type: ignore[misc]
    """The database is unavailable. Callers may catch Django's class or Celery's."""


@contextmanager
def _as_broker() -> Iterator[None]:
    try:
        yield
    except db.Error as error:
        if not is_unavailable(error):
            raise
        # The traceback tells which connection has failed.
        raise BrokerUnavailable(*error.args).with_traceback(error.__traceback__) from error


def _ask(function: Callable[[], T]) -> T:
    """Run a command that is safe to repeat."""
    with _as_broker():
        return call_blocking(lambda: call_retrying(function, ONE_RETRY))


class Channel(BusChannel):
    """Enqueues tasks, and answers remote control commands from the tables."""

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        guard_results()

    def basic_publish(
        self, message: dict[str, Any], exchange: str, routing_key: str, **kwargs: Any
    ) -> None:
        """Enqueue a task, or publish a message to the bus."""
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if self.is_bus_exchange(exchange):
            with _as_broker():
                super().basic_publish(message, exchange, routing_key)
        elif "task" in message["headers"]:
            for queue in self._route(exchange, routing_key) if exchange else [routing_key]:
                call_blocking(partial(self._send, Outgoing(queue, message, self._options)))
        else:
            raise EnqueueError(
                "The django-pgjobs transport only carries Celery tasks with task_protocol = 2, "
                "and no other messages, such as the results of the rpc:// backend."
            )

    def _send(self, outgoing: Outgoing) -> None:
        if not hold_retry(outgoing):
            with _as_broker():
                outgoing.send()

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        self.declare_app_queues()
        queues: list[str] = []
        if self.state.exchanges.get(exchange, {}).get("type") in {"direct", "topic"}:
            table = self.get_table(exchange)
            queues = sorted(self.typeof(exchange).lookup(table, exchange, routing_key, None))
        if not queues:
            raise EnqueueError(
                f"No queue in task_queues is bound to the exchange {exchange!r} with the routing "
                f"key {routing_key!r}. Add the queue there, even if it is a Broadcast."
            )
        return queues

    def basic_consume(self, queue: str, *args: Any, **kwargs: Any) -> Any:
        """Receive the replies to a command. Tasks are for our own workers, which have leases."""
        if not self.is_bus_queue(queue):
            raise ImproperlyConfigured(
                f"Nothing can consume {queue!r} through the django-pgjobs transport. Run "
                "manage.py pgjobs_worker instead of celery worker, and use the admin instead of "
                "Flower."
            )
        with _as_broker():
            return super().basic_consume(queue, *args, **kwargs)

    def queue_declare(self, queue: str | None = None, passive: bool = False, **kwargs: Any) -> Any:
        """Declare a queue. Only a passive declaration, which asks for its length, counts jobs."""
        declared = super().queue_declare(queue, **kwargs)
        if not passive:
            return declared
        return declared._replace(message_count=_ask(lambda: control.count(str(queue))))

    def queue_purge(self, queue: str, **kwargs: Any) -> int:
        """Cancel the tasks that are ready to run in a queue, and return their number."""
        return _ask(lambda: revoking.purge(queue))


class Transport(virtual.Transport):  # type: ignore[misc]
    """Celery's ``broker_transport`` for running tasks as jobs, without a broker.

    Set it to ``"django_pgjobs.celery:Transport"``, and run ``manage.py pgjobs_worker``.
    """

    Channel = Channel
    driver_type = driver_name = "pgjobs"
    implements = virtual.Transport.implements.extend(
        exchange_type=frozenset({"direct", "topic", "fanout"})
    )

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        self._woken = threading.Event()

    def wake(self) -> None:
        """Make ``drain_events`` look for messages. Any thread may call this."""
        self._woken.set()

    @property
    def default_connection_params(self) -> dict[str, Any]:
        """No host, or kombu would warn that the URL lacks one."""
        return {}

    def drain_events(self, connection: Any, timeout: float | None = None) -> Any:
        """Deliver one message. Raises TimeoutError if none arrives in time."""
        deadline = None if timeout is None else monotonic() + timeout
        while not any(channel.deliver_bus() for channel in self.channels):
            left = None if deadline is None else deadline - monotonic()
            if any(one.has_all_replies for one in self.channels) or not self._woken.wait(left):
                raise TimeoutError
            self._woken.clear()
