"""Fast lane and hand-over: send the jobs of ``PGJOBS["CELERY_QUEUES"]`` to Celery's broker.

::

    send ───────────────────────────┐                    ┌─ success ─> jobs_completed
                                    ├─> broker ─> Celery ┤
    enqueue ─> worker ─> hand_over ─┘                    └─ else ────> jobs_active

A job in the broker has no row. So whatever needs one stays here, as does everything while the
broker is down. See docs/how-to/hand-a-queue-to-a-broker.md; the other end is consumer.py.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import partial
from time import monotonic
from typing import Any, Final
from uuid import uuid4

from asgiref.sync import iscoroutinefunction, sync_to_async
from django.db import transaction
from django.db.models import F
from django.utils.decorators import sync_and_async_middleware
from django.utils.module_loading import import_string

from ..conf import get_settings
from ..definitions.arguments.files import FILE_MARK
from ..definitions.arguments.payloads import encode
from ..definitions.attempts.context import JobContext
from ..definitions.attempts.middleware import GetResult
from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..producer.enqueueing import enqueue_one
from ..producer.jobs import PreparedJob
from ..producer.routing import on_common_shard
from ..store.enqueue import NewJob

logger = logging.getLogger("django_pgjobs")

#: Name of the one task of Celery that runs all jobs.
TASK: Final = "django_pgjobs.run"

#: The fields of a job that its message has.
_SENT: Final = (
    "job_name",
    "queue",
    "tenant_id",
    "priority",
    "payload",
    "payload_version",
    "max_attempts",
    "meta",
)

#: After a failure the broker is left alone so long: each job would wait for it anew.
_COOLDOWN_SECONDS: Final = 30

#: Until when, on the monotonic clock, by the path of Celery's app.
_down_until: Final[dict[str, float]] = {}


def send(prepared: PreparedJob) -> None:
    """Send an unimportant job straight to the broker, when the open transaction has committed.

    It is lost if this process dies in between. It is enqueued as usual instead if its queue is not
    in ``PGJOBS["CELERY_QUEUES"]``, if it needs a row, or if the broker does not take it.

    Args:
        prepared: made by ``prepare``.

    Raises:
        TypeError: it was not.
        EnqueueError: as from an enqueue.
    """
    if not isinstance(prepared, PreparedJob):
        raise TypeError(f"send takes what prepare() returns, not {prepared!r}.")
    job = prepared.row
    if belongs_to_lane(job):
        with on_common_shard([job]):
            transaction.on_commit(partial(_publish_or_enqueue, job), using=get_settings().database)
    else:
        enqueue_one(job)


@sync_and_async_middleware
def hand_over(get_result: GetResult) -> GetResult:
    """Return the middleware that sends a job to the broker instead of running it."""

    def middleware(context: JobContext) -> Any:
        return (_may_leave(context) and _hand_over(context)) or get_result(context)

    async def amiddleware(context: JobContext) -> Any:
        receipt = _may_leave(context) and await sync_to_async(_hand_over)(context)
        return receipt or await get_result(context)

    return amiddleware if iscoroutinefunction(get_result) else middleware


def _may_leave(context: JobContext) -> bool:
    # A retry would count its attempts anew, and a schedule watches the row of its last job.
    is_wanted = context.queue in get_settings().celery_queues
    return is_wanted and context.attempt == 1 and context.slot is None


def _hand_over(context: JobContext) -> dict[str, str] | None:
    """Send a running job to the broker; return its result then, or None if it has to stay."""
    # There are no models yet when this module is imported.
    from ..models import ActiveJob  # noqa: PLC0415

    # From the row and not from the context, in which the arguments are decrypted.
    rows = (
        ActiveJob.objects.using(context.database)
        .filter(pk=context.id)
        .annotate(queue=F("queue_name"))
    )
    row: Any = rows.values(
        *_SENT, "expires_at", "idempotency_key", "group_key", "batch_id"
    ).first()
    if row is None:
        return None
    texts = {name: encode(row[name]) for name in ("payload", "meta") if row[name] is not None}
    job, key = NewJob(**(row | texts)), f"celery-{context.id}"
    return {"handed_over_as": key} if belongs_to_lane(job) and _publish(job, key) else None


def belongs_to_lane(job: NewJob) -> bool:
    """Return whether a job is for Celery, by the settings and the code of this process."""
    definition = registry.find(job.job_name)
    is_wanted = job.queue in get_settings().celery_queues
    return is_wanted and definition is not None and not _needs_row(job, definition)


def _needs_row(job: NewJob, definition: JobDefinition) -> bool:
    """Return whether a job was promised something that a broker cannot keep."""
    return bool(
        # It has a time, a key, a group, a batch, parents or dependents.
        job != NewJob(**_message_of(job))
        # It must never run twice, and a broker may deliver it twice.
        or job.max_attempts == 1
        # The sweep would not know that the file is in use.
        or FILE_MARK in job.payload
        or definition.takes_context
        or definition.atomic
        or definition.chunk
        or definition.limits
        or definition.breaker
        or definition.retry_budget
        or definition.unique_by is not None
    )


def _message_of(job: NewJob) -> dict[str, Any]:
    return {name: getattr(job, name) for name in _SENT}


def _publish_or_enqueue(job: NewJob) -> None:
    key = f"celery-{uuid4()}"
    if not _publish(job, key):
        enqueue_one(replace(job, idempotency_key=key))


def _publish(job: NewJob, key: str) -> bool:
    """Return whether the broker has taken a job, as a task with ``key`` for its id."""
    path = str(get_settings().celery_app)
    if monotonic() < _down_until.get(path, 0.0):
        return False
    try:
        import_string(path).send_task(
            TASK,
            kwargs=_message_of(job),
            # What Celery's logs and monitors show in place of the task and its arguments.
            shadow=job.job_name,
            kwargsrepr="{…}",
            task_id=key,
            queue=job.queue,
            ignore_result=True,
            # The connection may have gone while nothing was sent.
            retry_policy={"max_retries": 1, "interval_start": 0},
        )
    except Exception as error:
        _down_until[path] = monotonic() + _COOLDOWN_SECONDS
        logger.warning(
            "The broker has not taken a job, so all stay in PostgreSQL for %s s: name=%s %r",
            _COOLDOWN_SECONDS,
            job.job_name,
            error,
        )
        return False
    return True
