"""The Celery lane: send the jobs of ``PGJOBS["CELERY_QUEUES"]`` to a Celery broker.

::

    send ───────────────────────────┐                    ┌─ success ─> jobs_completed
                                    ├─> broker ─> Celery ┤
    enqueue ─> worker ─> hand_over ─┘                    └─ else ────> jobs_active

A job in the broker has no row. So jobs with features that need a row stay in PostgreSQL, as do all
jobs while the broker is down. The receiving end is consumer.py.
"""

from __future__ import annotations

import logging
import os
from dataclasses import replace
from functools import cache, partial
from time import monotonic
from typing import Any, Final
from uuid import uuid4

from asgiref.sync import iscoroutinefunction, sync_to_async
from django.db import transaction
from django.db.models import F
from django.utils.decorators import sync_and_async_middleware
from django.utils.module_loading import import_string

from ..arguments.payloads import encode
from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.files import FILE_MARK
from ..definitions.registry import registry
from ..handler.context import JobContext
from ..handler.middleware import GetResult
from ..producer.brokers import connect, default_transport_options, disconnect
from ..producer.enqueueing import enqueue_one
from ..producer.guards.mistakes import sync_only
from ..producer.jobs import PreparedJob
from ..producer.routing import on_common_shard
from ..schema.job_columns import ENQUEUED, LINKED, carried_fields
from ..schema.job_meta import UID, parse_meta
from ..store.enqueue import NewJob

logger = logging.getLogger("django_pgjobs")

#: The name of the single Celery task that runs all jobs.
TASK: Final = "django_pgjobs.run"

#: The fields of a job that are sent in its message.
_SENT_FIELDS: Final = (
    "job_name",
    "queue",
    "tenant_id",
    "priority",
    "payload",
    "payload_version",
    "max_attempts",
    "meta",
)

#: How long to wait for the broker's reply, unless the app's transport options set socket_timeout.
_TIMEOUT_SECONDS: Final = 5

#: How long to skip the broker after a failure, so that not every job has to wait for it.
_COOLDOWN_SECONDS: Final = 30

#: When each cooldown ends on the monotonic clock, by the path of the Celery app.
_down_until: Final[dict[str, float]] = {}


@sync_only()
def send(prepared: PreparedJob) -> None:
    """Send a job straight to the broker after the current transaction commits.

    Use this only for jobs that you can afford to lose: the job is lost if this process dies
    between the commit and the send. It is enqueued normally instead if its queue is not in
    ``PGJOBS["CELERY_QUEUES"]``, it uses a feature that needs a row, or the broker is unavailable.

    Raises:
        TypeError: The argument is not the result of ``prepare()``.
        EnqueueError: As for ``enqueue``.
    """
    if not isinstance(prepared, PreparedJob):
        raise TypeError(f"send() expects the result of prepare(), not {prepared!r}.")
    job = prepared.row
    if belongs_to_lane(job):
        with on_common_shard([job]):
            transaction.on_commit(partial(_publish_or_enqueue, job), using=get_settings().database)
    else:
        enqueue_one(job)


@sync_and_async_middleware
def hand_over(get_result: GetResult) -> GetResult:
    """Middleware that sends a claimed job to the broker instead of running it."""

    def middleware(context: JobContext) -> Any:
        if _may_hand_over(context) and (receipt := _hand_over(context)):
            return receipt
        return get_result(context)

    async def amiddleware(context: JobContext) -> Any:
        if _may_hand_over(context) and (receipt := await sync_to_async(_hand_over)(context)):
            return receipt
        return await get_result(context)

    return amiddleware if iscoroutinefunction(get_result) else middleware


def _may_hand_over(context: JobContext) -> bool:
    # Hand over only first attempts that no schedule has enqueued. A retry would restart its
    # attempt count, and a schedule tracks the row of its last job.
    is_celery_queue = context.queue in get_settings().celery_queues
    return is_celery_queue and context.attempt == 1 and context.slot is None


def _hand_over(context: JobContext) -> dict[str, str] | None:
    """Send a claimed job to the broker. Return its result, or None if it has to run here."""
    # This module is imported before the models are loaded.
    from ..models import ActiveJob  # noqa: PLC0415

    # Read the row, because the context holds the arguments in decrypted form.
    rows = (
        ActiveJob.objects.using(context.database)
        .filter(pk=context.id)
        .annotate(queue=F("queue_name"))
    )
    row: Any = rows.values(
        *carried_fields(ENQUEUED), *carried_fields(LINKED), "expires_at"
    ).first()
    if row is None:
        return None
    # Put the job's uid into the message, because each delivery of it gets a new job id.
    row["meta"] = (row["meta"] or {}) | {UID: context.uid}
    texts = {name: encode(row[name]) for name in ("payload", "meta") if row[name] is not None}
    job = NewJob(**(row | texts))
    key = f"celery-{context.uid}"
    if belongs_to_lane(job) and _publish(job, key):
        return {"handed_over_as": key}
    return None


def belongs_to_lane(job: NewJob) -> bool:
    """Return whether this process's settings and job definitions route a job to Celery."""
    definition = registry.find(job.job_name)
    is_celery_queue = job.queue in get_settings().celery_queues
    return is_celery_queue and definition is not None and not _needs_row(job, definition)


def _needs_row(job: NewJob, definition: JobDefinition) -> bool:
    """Return whether a job relies on a guarantee that a broker cannot provide."""
    return bool(
        # It has a start or expiry time, a key, a group, a batch, dependencies or dependents.
        job != NewJob(**_message_fields(job))
        # It must never run twice, and a broker may deliver it twice.
        or job.max_attempts == 1
        # Without a row, the sweep for unused payload files would delete its file.
        or FILE_MARK in job.payload
        or definition.takes_context
        or definition.atomic
        or definition.chunk
        or definition.limits
        or definition.breaker
        or definition.retry_budget
        or definition.unique_by is not None
    )


def _message_fields(job: NewJob) -> dict[str, Any]:
    return {name: getattr(job, name) for name in _SENT_FIELDS}


def _publish_or_enqueue(job: NewJob) -> None:
    """Send a job to the broker, or enqueue it if that fails.

    A failed send may have arrived all the same. The idempotency key is the message's task id,
    which consumer.py also uses as the key if it inserts the job.
    """
    uid = str(uuid4())
    key = f"celery-{uid}"
    job = replace(job, meta=encode(parse_meta(job.meta) | {UID: uid}))
    if not _publish(job, key):
        enqueue_one(replace(job, idempotency_key=key))


def _publish(job: NewJob, key: str) -> bool:
    """Publish a job as a Celery task with the id ``key``. Return whether that succeeded."""
    path = str(get_settings().celery_app)
    if monotonic() < _down_until.get(path, 0.0):
        return False
    try:
        _send_task(import_string(path), job, key)
    except Exception as error:
        _down_until[path] = monotonic() + _COOLDOWN_SECONDS
        logger.warning(
            "Could not send a job to the broker. Jobs stay in PostgreSQL for %s s: name=%s %r",
            _COOLDOWN_SECONDS,
            job.job_name,
            error,
        )
        return False
    return True


def _send_task(app: Any, job: NewJob, key: str) -> None:
    """Send a job on a pooled broker connection. Try again once if that connection was stale."""
    seconds = app.conf.broker_transport_options.get("socket_timeout") or _TIMEOUT_SECONDS
    pool = _connection_pool(app, seconds, os.getpid())
    with pool.acquire(block=True, timeout=seconds) as connection:
        was_open = connection.connected
        started = monotonic()
        try:
            _send_on(connection, app, job, key, seconds)
        except Exception:
            # The connection may have dropped, or the queue may have been deleted, since the last
            # job. Don't wait for a second timeout, though.
            if not was_open or monotonic() - started >= seconds:
                raise
            _send_on(connection, app, job, key, seconds)


def _send_on(connection: Any, app: Any, job: NewJob, key: str, seconds: float) -> None:
    try:
        connect(connection, reply_seconds=seconds)
        app.send_task(
            TASK,
            kwargs=_message_fields(job),
            # Celery's logs and monitors show these in place of the task name and arguments.
            shadow=job.job_name,
            kwargsrepr="{…}",
            task_id=key,
            queue=job.queue,
            ignore_result=True,
            connection=connection,
            # Otherwise RabbitMQ confirms and drops a message whose queue was deleted.
            mandatory=True,
            # Celery would reconnect without our timeout.
            retry=False,
        )
    except BaseException:
        # A late reply on this connection would be taken for that of the next message.
        disconnect(connection)
        raise


@cache
def _connection_pool(app: Any, seconds: float, pid: int) -> Any:
    """Return this process's pool of broker connections. Those of the app's pool never time out."""
    defaults = default_transport_options(connect_seconds=seconds, reply_seconds=seconds)
    options = {**defaults, **app.conf.broker_transport_options}
    return app.connection_for_write(transport_options=options).Pool(app.conf.broker_pool_limit)
