"""Wait time targets (SLOs) of queues: how long a job may stay pending."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from django.db import transaction

from ...conf import get_settings
from ...definitions.definition import queue_problems
from ...exceptions import OperationError
from ...models import QueueConfig
from ...parsing import Duration, ParseError, parse_duration
from ..actors import Actor, require
from ..all_shards import on_all_shards
from ..audit import record

CHANGE_QUEUE: Final = "django_pgjobs.change_queueconfig"

#: The allowed range, which satisfies the table's check constraint.
SHORTEST: Final = timedelta(milliseconds=1)
LONGEST: Final = timedelta(days=365_000)


@on_all_shards
def set_target(actor: Actor, queue_name: str, target: Duration | None) -> None:
    """Set how long a job may stay pending in a queue before it is reported as a problem.

    A ``target`` of None restores the default of five minutes.

    Raises:
        PermissionRequired: the actor may not change queues.
        OperationError: the name or the target is invalid.
    """
    require(actor, CHANGE_QUEUE)
    for problem in queue_problems(queue_name):
        raise OperationError(problem)
    try:
        target = None if target is None else parse_duration(target)
    except ParseError as error:
        raise OperationError(f"target: {error}") from None
    if target is not None and not SHORTEST <= target <= LONGEST:
        raise OperationError(
            f"The target must be from 1 millisecond to 1,000 years, not {target}."
        )
    alias = get_settings().database
    with transaction.atomic(using=alias):
        QueueConfig.objects.using(alias).update_or_create(
            queue_name=queue_name, defaults={"target": target}
        )
        written = None if target is None else str(target)
        record(actor, "set target", queue_name, details={"target": written})
