"""A kombu transport in which each message of a Celery task becomes a job.

kombu is Celery's messaging library, and a *transport* is its driver for one kind of broker.
Messages that aren't jobs, such as commands and events, go to the *bus* (broker/bus.py). Inside
``celery worker``, ``worker`` is our worker that claims jobs for it (worker/worker.py).
"""

from __future__ import annotations

import socket
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any, TypeVar
from uuid import uuid4

from amqp.protocol import queue_declare_ok_t  # type: ignore[import-untyped]
from celery.exceptions import Reject
from django import db
from django.core.exceptions import ImproperlyConfigured
from django.utils.functional import SimpleLazyObject
from kombu import exceptions
from kombu.transport import virtual

from ..definitions.definition import queue_problems
from ..exceptions import EnqueueError
from ..models import JobWorker
from ..models.workers import is_unresponsive
from ..outcomes import Postponed
from ..shards import ask_each
from ..store.connections.outages import is_unavailable
from . import internals
from .broker import control, revoking
from .broker.bus_channel import BusChannel
from .broker.options import EXCHANGES, ROUTING_EXCHANGES
from .broker.sending import OutgoingMessage
from .broker.waiting import guard_results
from .connections import ONE_RETRY, call_blocking, call_retrying
from .loading import add_scheme
from .runs import hold_retry

add_scheme()
internals.add_consumer_step("django_pgjobs.celery.worker.bootstep:Leases")

T = TypeVar("T")


class BrokerUnavailable(db.OperationalError, exceptions.OperationalError):  # type: ignore[misc]
    """The database is unavailable. Callers may catch Django's class or Celery's."""


@contextmanager
def _as_broker_error() -> Iterator[None]:
    """Raise a database outage in the block as the error that Celery expects of a broker."""
    try:
        yield
    except db.Error as error:
        if not is_unavailable(error):
            raise
        # The traceback tells which connection has failed.
        raise BrokerUnavailable(*error.args).with_traceback(error.__traceback__) from error


def _run_retrying(function: Callable[[], T]) -> T:
    """Run a command that is safe to repeat."""
    with _as_broker_error():
        return call_blocking(lambda: call_retrying(function, ONE_RETRY))


def _job_queue(queue: str) -> str:
    """Return the name of the jobs' queue for one of Celery's queues, which is usually the same."""
    # With ``worker_direct``, each worker has a queue such as "celery@host.dq2". That is no valid
    # name for a queue of jobs.
    if queue.endswith(".dq2"):
        return queue.replace("@", ":")[-63:].lstrip("_.:-")
    return queue


def _count_ready(queue: str) -> int:
    return _run_retrying(lambda: control.count(_job_queue(queue)))


def _cannot_consume_error(queue: str) -> ImproperlyConfigured:
    return ImproperlyConfigured(
        f"Only celery worker can consume {queue!r} through the django-pgjobs transport. To see "
        "its tasks, use manage.py pgjobs_list."
    )


class Channel(BusChannel):
    """Enqueues tasks, and connects a worker's consumer to their jobs."""

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        guard_results()

    def basic_publish(
        self, message: dict[str, Any], exchange: str, routing_key: str, **kwargs: Any
    ) -> None:
        """Enqueue a task, or publish a message to the bus."""
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if self.is_bus_exchange(exchange):
            with _as_broker_error():
                super().basic_publish(message, exchange, routing_key)
        elif "task" in message["headers"]:
            queues = self._route(exchange, routing_key) if exchange else [routing_key]
            for queue in queues:
                outgoing = OutgoingMessage(_job_queue(queue), message, self._options)
                call_blocking(partial(self._send, outgoing))
        else:
            raise EnqueueError(
                "The django-pgjobs transport only carries Celery tasks with task_protocol = 2, "
                "and no other messages, such as the results of the rpc:// backend."
            )

    def _send(self, outgoing: OutgoingMessage) -> None:
        """Enqueue a task. The running task's own retry is held back until that task ends."""
        if not hold_retry(outgoing):
            with _as_broker_error():
                outgoing.send()

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        """Return the queues to which an exchange routes a key. Raises EnqueueError for none."""
        self.declare_app_queues()
        queues: list[str] = []
        if self.state.exchanges.get(exchange, {}).get("type") in ROUTING_EXCHANGES:
            table = self.get_table(exchange)
            queues = sorted(self.typeof(exchange).lookup(table, exchange, routing_key, None))
        if not queues:
            raise EnqueueError(
                f"No queue in task_queues is bound to the exchange {exchange!r} with the routing "
                f"key {routing_key!r}. Add the queue there, even if it is a Broadcast."
            )
        return queues

    def basic_consume(self, queue: str, no_ack: bool, *args: Any, **kwargs: Any) -> None:
        """Start a consumer. Only Celery's worker can consume tasks, because they need leases."""
        if self.is_bus_queue(queue):
            with _as_broker_error():
                super().basic_consume(queue, no_ack, *args, **kwargs)
            return
        if (worker := self.connection.worker) is None:
            raise _cannot_consume_error(queue)
        if (problem := next(iter(queue_problems(_job_queue(queue))), None)) is not None:
            raise ImproperlyConfigured(problem)
        # Pass no_ack=True, so that kombu doesn't restore the messages: their leases cover that.
        super().basic_consume(queue, True, *args, **kwargs)
        worker.consume(
            _job_queue(queue), partial(self.connection.on_message_ready, self, queue=queue)
        )
        self.connection.wake()

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop a consumer."""
        if (queue := self._tag_to_queue.get(consumer_tag)) and self._worker:
            self._worker.consume(_job_queue(queue), None)
        super().basic_cancel(consumer_tag)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """Acknowledge a message."""
        is_job = self._worker and self._worker.pool.acknowledge(delivery_tag)
        if not is_job:
            super().basic_ack(delivery_tag)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Reject a message."""
        rejection = Reject("The task's strategy rejected it.")
        outcome = Postponed(0, rejection) if requeue else rejection
        is_job = self._worker and self._worker.pool.acknowledge(delivery_tag, outcome)
        if not is_job:
            super().basic_reject(delivery_tag, requeue)

    @property
    def _worker(self) -> Any:
        # A closed channel has no connection.
        return self.connection and self.connection.worker

    def queue_declare(self, queue: str | None = None, passive: bool = False, **kwargs: Any) -> Any:
        """Return a queue's name and length. Every queue exists without being declared."""
        queue = queue or f"amq.gen-{uuid4()}"
        if passive or queue in self._subscriptions:
            return queue_declare_ok_t(queue, self._size(queue), 0)
        return Declaration(queue, _count_ready)

    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **kwargs: Any
    ) -> None:
        """Purge a queue and remove its bindings, unless a condition isn't met."""
        if not self.is_bus_queue(queue):
            if if_unused and _run_retrying(lambda: is_served(_job_queue(queue))):
                return
            if not if_empty:
                self._purge(queue)
        super().queue_delete(queue, if_empty=if_empty, **kwargs)

    def basic_get(self, queue: str, no_ack: bool = False, **kwargs: Any) -> Any:
        """Return a message of the bus, or None if the queue is empty. Tasks can't be taken."""
        if not self.is_bus_queue(queue) and self._size(queue):
            raise _cannot_consume_error(queue)
        return super().basic_get(queue, no_ack, **kwargs)

    def _size(self, queue: str) -> int:
        return len(self._inbox(queue)) if self.is_bus_queue(queue) else _count_ready(queue)

    def _purge(self, queue: str) -> int:
        """Cancel the tasks that are ready to run in a queue, and return their number."""
        if not self.is_bus_queue(queue):
            return _run_retrying(lambda: revoking.purge(_job_queue(queue)))
        inbox = self._inbox(queue)
        count = len(inbox)
        inbox.clear()
        return count

    def _inbox(self, queue: str) -> deque[Any]:
        return self._subscriptions[queue].inbox if queue in self._subscriptions else deque()


class Transport(virtual.Transport):  # type: ignore[misc]
    """Celery's ``broker_transport`` for running tasks as jobs, without a broker.

    Set it to ``"django_pgjobs.celery:Transport"``. Run ``celery worker`` or ``pgjobs_worker``.
    """

    Channel = Channel
    driver_type = driver_name = "pgjobs"
    implements = virtual.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGES)

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        #: The ``CeleryWorker``, if this is the connection of a worker's consumer.
        self.worker: Any = None
        self._woken = threading.Event()
        #: Writing a byte to this socket wakes Celery's event loop.
        self._wake_socket: socket.socket | None = None
        self._registration = ExitStack()

    def wake(self) -> None:
        """Make the consumer look for messages. Any thread may call this."""
        if not self._woken.is_set():
            self._woken.set()
            if self._wake_socket is not None:
                # The connection may be closed.
                with suppress(OSError):
                    self._wake_socket.send(b".")

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        """Deliver one message per turn of Celery's loop, which then checks for a shutdown."""
        self._registration.close()
        reader, self._wake_socket = map(self._registration.enter_context, socket.socketpair())

        def on_readable() -> None:
            reader.recv(1024)
            self._woken.clear()
            if self._deliver_one():
                self.wake()

        loop.add_reader(reader.fileno(), on_readable)
        self._registration.callback(loop.remove, reader.fileno())
        self._wake_socket.send(b".")

    def close_connection(self, connection: Any) -> None:
        """Close the channels, and leave the event loop."""
        super().close_connection(connection)
        self._registration.close()

    def _deliver_one(self) -> bool:
        """Pass one bus message, or else one job, to Celery. Return whether there was one."""
        if self.worker:
            self.worker.serve_new_queues()
        if any(channel.deliver_bus() for channel in self.channels):
            return True
        return bool(self.worker and self.worker.pool.deliver())

    @property
    def default_connection_params(self) -> dict[str, Any]:
        """No host, or kombu would warn that the URL lacks one."""
        return {}

    def drain_events(self, connection: Any, timeout: float | None = None) -> Any:
        """Deliver one message. Raises TimeoutError if none arrives in time."""
        deadline = None if timeout is None else monotonic() + timeout
        while not self._deliver_one():
            remaining = None if deadline is None else deadline - monotonic()
            # Don't make the sender of a command wait for replies that will never come.
            if any(channel.has_all_replies for channel in self.channels):
                raise TimeoutError
            if not self._woken.wait(remaining):
                raise TimeoutError
            self._woken.clear()


# kombu's questions about a queue, answered from the tables.


class Declaration(SimpleLazyObject, Sequence[Any]):  # type: ignore[type-arg]
    """A proxy for kombu's ``queue_declare_ok_t`` tuple, which counts the messages on first use.

    Every sender declares its queues and ignores the answer. It must not have to count a backlog.
    """

    #: Always 0, as with Redis. A sender's database role can't see which queues a worker serves.
    consumer_count = 0

    def __init__(self, queue: str, count: Callable[[str], int]) -> None:
        super().__init__(lambda: queue_declare_ok_t(queue, count(queue), self.consumer_count))
        # An assignment would be passed on to the tuple.
        vars(self)["queue"] = queue

    def __getitem__(self, index: Any) -> Any:
        # kombu reads the name of an anonymous queue this way.
        return self.queue if index == 0 else tuple(self)[index]

    def __repr__(self) -> str:
        return str(self)


def is_served(queue: str) -> bool:
    """Return whether a responsive worker serves a queue."""

    def ask() -> bool:
        workers = JobWorker.objects.exclude(is_unresponsive())
        return any(queue in queues for queues in workers.values_list("queues", flat=True))

    return any(ask_each(ask).values())
