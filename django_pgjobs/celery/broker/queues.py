"""What the tables say to kombu's questions about a queue."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any

from django.db.models.functions import Now

from ...conf import get_settings
from ...models import JobWorker
from ...shards import ask_each


class Declaration(Sequence[Any]):
    """Like kombu's ``queue_declare_ok_t``, but the messages are counted on first use.

    Every sender declares its queues and ignores the answer. It must not have to count a backlog.
    """

    #: As with Redis. A sender's database role can't see which queues a worker serves.
    consumer_count = 0

    _fields = ("queue", "message_count", "consumer_count")

    def __init__(self, queue: str, count: Callable[[str], int]) -> None:
        self.queue, self._count = queue, count

    @cached_property
    def message_count(self) -> int:
        """The number of messages that are ready."""
        return self._count(self.queue)

    def __len__(self) -> int:
        return len(self._fields)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return tuple(self)[index]
        return getattr(self, self._fields[index])

    def __repr__(self) -> str:
        return repr(tuple(self))

    def _asdict(self) -> dict[str, Any]:
        return dict(zip(self._fields, self, strict=True))


def is_served(queue: str) -> bool:
    """Return whether a responsive worker serves a queue."""

    def ask() -> bool:
        since = Now() - get_settings().unresponsive_after
        workers = JobWorker.objects.filter(heartbeat_at__gte=since)
        return any(queue in queues for queues in workers.values_list("queues", flat=True))

    return any(ask_each(ask).values())
