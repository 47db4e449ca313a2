"""Change when a queue's pause ends."""

from __future__ import annotations

from datetime import datetime

from django.db import transaction

from ...conf import get_connection
from ...models import QueueConfig
from ..access.actors import Actor, require
from ..access.audit import record
from ..all_shards import on_all_shards
from .queues import PAUSE_QUEUE, check_until
from .reasons import check_reason


@on_all_shards
def change_pause(
    actor: Actor, queue_name: str, *, until: datetime | None, reason: str = ""
) -> bool:
    """Give a queue's pause another end, or none. Return False if the queue isn't paused.

    Raises:
        PermissionRequired: the actor may not pause queues.
        OperationError: the reason is invalid, or ``until`` is in the past.
    """
    require(actor, PAUSE_QUEUE)
    check_reason(reason)
    check_until(until)
    with transaction.atomic(using=get_connection().alias):
        if not QueueConfig.objects.filter(pk=queue_name, paused=True).update(paused_until=until):
            return False
        details = {"until": until and until.isoformat()}
        record(actor, "change queue", queue_name, reason=reason, details=details)
    return True
