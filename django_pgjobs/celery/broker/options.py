"""Our keys in Celery's ``broker_transport_options``."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from fnmatch import fnmatchcase
from functools import cache
from typing import Any, Final, Self

from django.core.exceptions import ImproperlyConfigured

logger: Final = logging.getLogger("django_pgjobs")

#: The kinds of exchange that route tasks to queues of jobs, and all that the transport supports.
ROUTING_EXCHANGES: Final = frozenset({"direct", "topic"})
EXCHANGES: Final = ROUTING_EXCHANGES | {"fanout"}

PRIORITY_ADVICE: Final = (
    "Set broker_transport_options['priorities'] to 'highest_first' if you come from RabbitMQ, or "
    "to 'lowest_first' if you come from Redis, where 0 runs first."
)

#: The values of ``queue_order_strategy`` in kombu's Redis transport. The first is the default.
_STRATEGIES: Final = ("round_robin", "priority", "sorted")


@dataclass(frozen=True, slots=True)
class TransportOptions:
    """The validated options.

    Attributes:
        priorities: ``"highest_first"``, ``"lowest_first"``, or None if the project hasn't said.
        immediate_tasks: Patterns for the names of tasks that don't join the open transaction.
        maintain: Whether ``celery worker`` also runs maintenance.
        queue_order_strategy: How ``celery worker`` chooses among its queues.
    """

    priorities: str | None
    immediate_tasks: tuple[str, ...]
    maintain: bool = True
    queue_order_strategy: str = _STRATEGIES[0]

    @classmethod
    def parse(cls, options: Mapping[str, Any]) -> Self:
        """Read our keys, and ignore those of other transports. Raises ImproperlyConfigured."""
        priorities = options.get("priorities")
        names = options.get("immediate_tasks", ())
        if priorities not in (None, "highest_first", "lowest_first"):
            raise ImproperlyConfigured(f"Unknown priorities {priorities!r}. {PRIORITY_ADVICE}")
        is_list = isinstance(names, list | tuple | set | frozenset)
        if not (is_list and all(isinstance(name, str) for name in names)):
            raise ImproperlyConfigured(
                "broker_transport_options['immediate_tasks'] must be a list of task names or "
                f"patterns such as 'reports.*', not {names!r}."
            )
        if not isinstance(maintain := options.get("maintain", True), bool):
            raise ImproperlyConfigured(
                f"broker_transport_options['maintain'] must be True or False, not {maintain!r}."
            )
        return cls(priorities, tuple(names), maintain, _read_strategy(options))

    @classmethod
    def list_ignored(cls, options: Mapping[str, Any]) -> Iterator[str]:
        """Yield the keys that have no effect."""
        used_keys = {field.name for field in fields(cls)}
        if options.get("queue_order_strategy") not in _STRATEGIES:
            used_keys.remove("queue_order_strategy")
        yield from (key for key in options if key not in used_keys)

    def is_immediate(self, name: str) -> bool:
        """Return whether a task is sent at once, even if the caller's transaction rolls back."""
        return any(fnmatchcase(name, pattern) for pattern in self.immediate_tasks)

    def job_priority(self, priority: Any) -> int:
        """Convert a task's priority to a job's priority."""
        if priority and self.priorities is None:
            # Not an error, which would lose a task that is sent only on a rare path.
            _warn_of_priorities()
        number = int(priority or 0)
        return -number if self.priorities == "lowest_first" else number


def orders_queues(options: Mapping[str, Any]) -> bool:
    """Return whether the options ask for queues to be served in order, instead of in turn."""
    return _read_strategy(options) != "round_robin"


def _read_strategy(options: Mapping[str, Any]) -> str:
    strategy = options.get("queue_order_strategy")
    return str(strategy) if strategy in _STRATEGIES else _STRATEGIES[0]


@cache
def _warn_of_priorities() -> None:
    logger.warning("A Celery task has a priority, and higher ones run first. %s", PRIORITY_ADVICE)
