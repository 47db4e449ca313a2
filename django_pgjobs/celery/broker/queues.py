"""What the tables say to kombu's questions about a queue."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from amqp.protocol import queue_declare_ok_t  # type: ignore[import-untyped]
from django.utils.functional import SimpleLazyObject

from ...models import JobWorker
from ...models.workers import is_unresponsive
from ...shards import ask_each


class Declaration(SimpleLazyObject, Sequence[Any]):  # type: ignore[type-arg]
    """A proxy for kombu's ``queue_declare_ok_t`` tuple, which counts the messages on first use.

    Every sender declares its queues and ignores the answer. It must not have to count a backlog.
    """

    #: As with Redis. A sender's database role can't see which queues a worker serves.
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
