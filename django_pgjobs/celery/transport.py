"""A kombu transport that only publishes: each message of a Celery task becomes a job."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from queue import Empty
from typing import Any, TypeVar

from django import db
from django.core.exceptions import ImproperlyConfigured
from kombu import exceptions
from kombu.transport import virtual
from kombu.utils import json

from ..exceptions import EnqueueError
from ..store.outages import is_unavailable
from . import control, revoking
from .connections import ONE_RETRY, call_blocking, call_retrying
from .delivery import hold_retry
from .loading import add_scheme, find_app
from .options import TransportOptions
from .sending import Outgoing
from .waiting import guard_results

add_scheme()

T = TypeVar("T")

#: The replies to remote control commands that their senders have yet to collect, by queue.
_replies: defaultdict[str, deque[dict[str, Any]]] = defaultdict(deque)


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


class Channel(virtual.Channel):  # type: ignore[misc]
    """Enqueues tasks, and answers remote control commands from the tables."""

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._options = TransportOptions.parse(connection.client.transport_options)
        self._knows_queues = False
        guard_results()

    def basic_publish(
        self, message: dict[str, Any], exchange: str, routing_key: str, **kwargs: Any
    ) -> None:
        """Publish a task or a command. Events are dropped, because nothing could receive them."""
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if (exchange or "").endswith(".pidbox"):
            self._answer(message)
        elif "task" in message["headers"]:
            for queue in self._route(exchange, routing_key) if exchange else [routing_key]:
                call_blocking(partial(self._send, Outgoing(queue, message, self._options)))
        elif not self._is_event(exchange):
            raise EnqueueError(
                "The django-pgjobs transport only carries Celery tasks with task_protocol = 2, "
                "and no other messages, such as the results of the rpc:// backend."
            )

    def _send(self, outgoing: Outgoing) -> None:
        if not hold_retry(outgoing):
            with _as_broker():
                outgoing.send()

    def _is_event(self, exchange: str) -> bool:
        app = find_app()
        return exchange == (app.conf.event_exchange if app else "celeryev")

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        if not self._knows_queues and (app := find_app()) is not None:
            # With a broker, Celery's workers would have declared the queues and their bindings.
            for queue in list(app.amqp.queues.values()):
                queue(self).declare()
            self._knows_queues = True
        queues: list[str] = []
        if self.state.exchanges.get(exchange, {}).get("type") in {"direct", "topic"}:
            table = self.get_table(exchange)
            queues = sorted(self.typeof(exchange).lookup(table, exchange, routing_key, None))
        if not queues:
            raise EnqueueError(
                f"No queue in task_queues is bound to the exchange {exchange!r} with the routing "
                f"key {routing_key!r}. Only direct and topic exchanges work, not Broadcast."
            )
        return queues

    def _answer(self, message: dict[str, Any]) -> None:
        command = json.loads(message["body"])
        if "method" not in command:
            # The reply of a Celery worker that is draining the old broker.
            return
        replies = _ask(lambda: control.answer(command))
        for reply in replies if "reply_to" in command else ():
            headers = {"ticket": command["ticket"]}
            raw = self.prepare_message(json.dumps(reply), 0, "application/json", "utf-8", headers)
            raw["properties"]["delivery_tag"] = command["ticket"]
            _replies["{routing_key}.{exchange}".format(**command["reply_to"])].append(raw)

    def basic_consume(self, queue: str, *args: Any, **kwargs: Any) -> Any:
        """Receive the replies to a command. Tasks are for our own workers, which have leases."""
        if not (queue.endswith(".pidbox") and ".reply." in queue):
            raise ImproperlyConfigured(
                f"Nothing can consume {queue!r} through the django-pgjobs transport. Run "
                "manage.py pgjobs_worker instead of celery worker, and use the admin instead of "
                "Flower."
            )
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

    # kombu calls these two in its virtual transports.

    def _get(self, queue: str, timeout: float | None = None) -> dict[str, Any]:
        if not _replies.get(queue):
            raise Empty
        return _replies[queue].popleft()

    def _delete(self, queue: str, *args: Any, **kwargs: Any) -> None:
        _replies.pop(queue, None)


class Transport(virtual.Transport):  # type: ignore[misc]
    """Celery's ``broker_transport`` for running tasks as jobs, without a broker.

    Set it to ``"django_pgjobs.celery:Transport"``, and run ``manage.py pgjobs_worker``.
    """

    Channel = Channel
    driver_type = driver_name = "pgjobs"

    @property
    def default_connection_params(self) -> dict[str, Any]:
        """No host, or kombu would warn that the URL lacks one."""
        return {}

    def drain_events(self, connection: Any, timeout: float | None = None) -> Any:
        """Deliver a reply without waiting: all are there once the command has been published."""
        return super().drain_events(connection, timeout=0)
