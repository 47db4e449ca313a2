"""Targets of queues (SLOs): how long a job may be pending."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final

from django.db import transaction

from ..conf import get_settings
from ..definitions.definition import queue_problems
from ..exceptions import OperationError
from ..models import QueueConfig
from .actors import require
from .all_shards import on_all_shards
from .audit import record

CHANGE_QUEUE: Final = "django_pgjobs.change_queueconfig"

#: Within the table's constraint.
SHORTEST: Final = timedelta(milliseconds=1)
LONGEST: Final = timedelta(days=365_000)


@on_all_shards
def set_target(actor: Any, queue_name: str, target: timedelta | None) -> None:
    """Set how long a job of a queue may be pending before that is a problem.

    Args:
        actor: a user, or None.
        queue_name: of the queue.
        target: None for the usual five minutes.

    Raises:
        PermissionRequired: the actor may not change queues.
        OperationError: the name or the target is invalid.
    """
    require(actor, CHANGE_QUEUE)
    for problem in queue_problems(queue_name):
        raise OperationError(problem)
    if target is not None and not SHORTEST <= target <= LONGEST:
        raise OperationError(
            f"A target lies between a millisecond and a thousand years, and is not {target}."
        )
    alias = get_settings().database
    with transaction.atomic(using=alias):
        QueueConfig.objects.using(alias).update_or_create(
            queue_name=queue_name, defaults={"target": target}
        )
        written = None if target is None else str(target)
        record(actor, "set target", queue_name, details={"target": written})
