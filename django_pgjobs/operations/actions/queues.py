"""Pause, resume and configure queues, and pause and resume all jobs with one name."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from django.db import transaction
from django.db.models import QuerySet
from django.db.models.functions import Now
from django.utils import timezone

from ...conf import get_connection
from ...definitions.definition import queue_problems
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...models import QueueConfig
from ...models.job_names import JobPause
from ...parsing import Duration, ParseError, parse_duration
from ...producer.waking import wake_queues
from ...store.operations.pauses import read_job_pauses, release_resumed_jobs
from ..access.actors import Actor, actor_name, require
from ..access.audit import record
from ..all_shards import on_all_shards
from ..job_names import JobOrName, selected_names
from .reasons import check_reason

PAUSE_QUEUE: Final = "django_pgjobs.pause_queue"
CHANGE_QUEUE: Final = "django_pgjobs.change_queueconfig"

#: The range of a queue's durations, as in the table's constraints, where a year has 360 days.
SHORTEST: Final = timedelta(milliseconds=1)
LONGEST: Final = timedelta(days=360_000)

#: How many jobs a resume unblocks itself. The maintenance process unblocks the rest.
_UNBLOCKED_AT_ONCE: Final = 10_000


@on_all_shards
def pause(
    actor: Actor, queue_name: str, *, reason: str = "", until: datetime | None = None
) -> bool:
    """Pause a queue: no new jobs start, but running jobs continue.

    Args:
        queue_name: the queue doesn't have to exist yet.
        reason: shown next to the queue, and stored in the audit log.
        until: an aware datetime at which the maintenance process resumes the queue. By default it
            stays paused until it is resumed manually.

    Returns:
        False if the queue was already paused.

    Raises:
        PermissionRequired: the actor may not pause queues.
        OperationError: the name or the reason is invalid, or ``until`` is in the past.
    """
    require(actor, PAUSE_QUEUE)
    _check(queue_name, reason)
    check_until(until)
    with transaction.atomic(using=get_connection().alias):
        queue, _ = QueueConfig.objects.select_for_update().get_or_create(queue_name=queue_name)
        if queue.paused:
            return False
        QueueConfig.objects.filter(pk=queue_name).update(
            paused=True,
            paused_at=Now(),
            paused_by=actor_name(actor),
            pause_reason=reason,
            paused_until=until,
        )
        details = {} if until is None else {"until": until.isoformat()}
        record(actor, "pause queue", queue_name, reason=reason, details=details)
    return True


@on_all_shards
def resume(actor: Actor, queue_name: str, *, reason: str = "") -> bool:
    """Resume a paused queue. Return False if it wasn't paused.

    Raises:
        PermissionRequired: the actor may not resume queues.
        OperationError: the name or the reason is invalid.
    """
    require(actor, PAUSE_QUEUE)
    _check(queue_name, reason)
    paused = QueueConfig.objects.filter(pk=queue_name, paused=True)
    with transaction.atomic(using=get_connection().alias):
        if not paused.update(
            paused=False, paused_at=None, paused_by="", pause_reason="", paused_until=None
        ):
            return False
        wake_queues(get_connection(), {queue_name: 1})
        record(actor, "resume queue", queue_name, reason=reason)
    return True


def set_target(
    actor: Actor, queue_name: str, target: Duration | None, *, reason: str = ""
) -> None:
    """Set how long a job may stay pending before that is a problem. None means five minutes."""
    configure_queue(actor, queue_name, "set target", reason, target=target)


@on_all_shards
def configure_queue(
    actor: Actor, queue_name: str, action: str, reason: str, **durations: Duration | None
) -> None:
    """Set a queue's ``target``, its ``priority_aging`` or both, and log that as ``action``.

    Raises:
        PermissionRequired: the actor may not change queues.
        OperationError: the name, a duration or the reason is invalid.
    """
    require(actor, CHANGE_QUEUE)
    _check(queue_name, reason)
    values = {name: _read_duration(name, value) for name, value in durations.items()}
    with transaction.atomic(using=get_connection().alias):
        QueueConfig.objects.update_or_create(queue_name=queue_name, defaults=values)
        details = {name: value and str(value) for name, value in values.items()}
        record(actor, action, queue_name, reason=reason, details=details)


def _read_duration(name: str, value: Duration | None) -> timedelta | None:
    try:
        duration = None if value is None else parse_duration(value)
    except ParseError as error:
        raise OperationError(f"{name}: {error}") from None
    if duration is not None and not SHORTEST <= duration <= LONGEST:
        raise OperationError(
            f"The {name} must be from 1 millisecond to 1,000 years, not {duration}."
        )
    return duration


def check_until(until: datetime | None) -> None:
    """Raise OperationError unless the end of a pause is None or in the future."""
    if until is not None and not (isinstance(until, datetime) and timezone.is_aware(until)):
        raise OperationError(f"until must be an aware datetime, not {until!r}.")
    if until is not None and until <= datetime.now(UTC):
        raise OperationError(f"The pause must end in the future, but {until} is in the past.")


def _check(queue_name: str, reason: str) -> None:
    if problems := queue_problems(queue_name):
        raise OperationError(problems[0])
    check_reason(reason)


@on_all_shards
def pause_job(
    actor: Actor, name: JobOrName, *, reason: str = "", until: datetime | None = None
) -> bool:
    """Pause the jobs with a name, and with its former names. Running jobs continue.

    A pause is a gate: a worker that claims such a job blocks it. So the pause covers jobs that are
    enqueued later, and paused jobs never hold up the rest of their queue.

    Args:
        name: the job doesn't have to be registered in this process.
        until: an aware datetime at which the maintenance process resumes the jobs.

    Returns:
        False if they were already paused.

    Raises:
        PermissionRequired: the actor may not pause queues.
        OperationError: the name or the reason is invalid, or ``until`` is in the past.
    """
    require(actor, PAUSE_QUEUE)
    names = selected_names(name)
    check_reason(reason)
    check_until(until)
    definition = registry.find(names[0])
    values = {
        "job_names": list(names),
        "is_of_former_name": definition is not None and definition.name != names[0],
        "paused_by": actor_name(actor),
        "pause_reason": reason,
        "paused_until": until,
    }
    with transaction.atomic(using=get_connection().alias):
        _, is_new = JobPause.objects.get_or_create(job_name=names[0], defaults=values)
        if is_new:
            details = {} if until is None else {"until": until.isoformat()}
            record(actor, "pause job", names[0], reason=reason, details=details)
    return bool(is_new)


@on_all_shards
def resume_job(actor: Actor, name: JobOrName, *, reason: str = "") -> bool:
    """Resume the jobs with a name. Return False if they weren't paused.

    Raises:
        PermissionRequired: the actor may not resume queues.
        OperationError: the name or the reason is invalid.
    """
    require(actor, PAUSE_QUEUE)
    names = selected_names(name)
    check_reason(reason)
    with transaction.atomic(using=get_connection().alias):
        # The job may have been renamed since it was paused.
        pauses = [
            job_pause.job_name
            for job_pause in read_job_pauses(get_connection())
            if {*job_pause.job_names} & {*names}
        ]
        definition = registry.find(names[0])
        if definition and definition.name != names[0] and definition.name in pauses:
            raise OperationError(
                f"{names[0]} is paused as a former name of {definition.name}. Resume that job."
            )
        deleted, _ = JobPause.objects.filter(pk__in=pauses).delete()
        if not deleted:
            return False
        queues = release_resumed_jobs(get_connection(), limit=_UNBLOCKED_AT_ONCE)
        wake_queues(get_connection(), Counter(queues))
        record(actor, "resume job", names[0], reason=reason)
    return True


@on_all_shards
def change_pause(
    actor: Actor, queue_name: str, *, until: datetime | None, reason: str = ""
) -> bool:
    """Give a queue's pause another end, or none. Return False if the queue isn't paused.

    Raises:
        PermissionRequired: the actor may not pause queues.
        OperationError: the reason is invalid, or ``until`` is in the past.
    """
    pauses = QueueConfig.objects.filter(paused=True)
    return _change_end(actor, "change queue", pauses, queue_name, until=until, reason=reason)


@on_all_shards
def change_job_pause(actor: Actor, name: str, *, until: datetime | None, reason: str = "") -> bool:
    """Like ``change_pause``, for the pause of a job name."""
    return _change_end(
        actor, "change pause", JobPause.objects.all(), name, until=until, reason=reason
    )


def _change_end(
    actor: Actor,
    act: str,
    pauses: QuerySet[Any],
    name: str,
    *,
    until: datetime | None,
    reason: str,
) -> bool:
    require(actor, PAUSE_QUEUE)
    check_reason(reason)
    check_until(until)
    with transaction.atomic(using=get_connection().alias):
        if not pauses.filter(pk=name).update(paused_until=until):
            return False
        record(actor, act, name, reason=reason, details={"until": until and until.isoformat()})
    return True
