"""The Celery task that runs a job's first attempt and records it in PostgreSQL. See lane.py.

A success is written as one row in the job history. After any other outcome the job is inserted as
an ordinary job: our workers retry it, and it can become dead and be redriven.

This is the receiving end of the *Celery lane*, which sends the jobs of some queues through a
Celery broker. Such a job arrives as a message, and has no row yet.
"""

from __future__ import annotations

import threading
from dataclasses import replace
from datetime import datetime
from functools import cache
from typing import Any

from celery import shared_task
from celery.exceptions import Reject
from django.db import Error, connections, transaction

from ..arguments.payloads import encode
from ..conf import get_connection, get_settings
from ..definitions.pools import THREADS
from ..definitions.registry import registry
from ..handler.uids import epoch_microseconds
from ..producer.fast_path import insert_one
from ..producer.routing import on_common_shard
from ..schema.job_meta import BEGAN_AT, ENQUEUED_AT, parse_meta
from ..shards import on_shard
from ..states import JobStatus
from ..store.claim.claiming import ClaimedJob
from ..store.enqueue import NewJob, enqueue_jobs, reserve_ids
from ..store.execute import FenceToken, JobId, WorkerId
from ..store.finish.finishing import (
    EndedJob,
    Success,
    UnsuccessfulEnding,
    adopt_job,
    end_attempts,
    record_job,
)
from ..worker.attempts import Attempt, build_context
from ..worker.run.execution import Execution
from ..worker.run.handler_call import sync_chain
from ..worker.run.log_capture import LogCapture
from ..worker.run.stopping.deadlines import DeadlineWatch
from .lane import TASK, belongs_to_lane


@shared_task(  # type: ignore[untyped-decorator]
    name=TASK,
    bind=True,
    ignore_result=True,
    acks_late=True,
    reject_on_worker_lost=True,
    max_retries=None,
    default_retry_delay=5,
)
def run(task: Any, **fields: Any) -> None:
    """Run the job in a message, or insert it into PostgreSQL for our workers."""
    job = NewJob(**fields)
    # Use the task id as the idempotency key, so that a duplicate delivery inserts no second job. A
    # job with a key also stays in PostgreSQL, so it is never sent to the broker again.
    keyed = replace(job, idempotency_key=task.request.id)
    # A redelivered job may have crashed its process. Leave it to our workers, which count crashes.
    # Celery's don't.
    is_redelivered = task.request.delivery_info.get("redelivered")
    try:
        with on_common_shard([job]):
            if belongs_to_lane(job) and not is_redelivered:
                _run(keyed, WorkerId(task.request.hostname))
            else:
                insert_one(keyed)
    except Error as error:
        # The message is the only copy of the job until the database has stored it.
        connections.close_all()
        try:
            raise task.retry(exc=error, kwargsrepr=task.request.kwargsrepr) from None
        except Reject as rejection:
            # The broker didn't accept the retry. Celery would drop the original message too.
            raise Reject(rejection.reason, requeue=True) from None


def _run(job: NewJob, worker_id: WorkerId) -> None:
    """Run a job's first attempt in this process, store its outcome, and then report that."""
    connection = get_connection()
    reserved = reserve_ids(connection, count=1)
    claimed = _as_claimed(job, reserved.ids[0], reserved.now)
    attempt = Attempt(claimed, build_context(claimed, worker_id, threading.Event()), THREADS)
    # As in our workers, the handler is not bound to its job's shard.
    with on_shard(None):
        _execution().run(attempt)
    # The job as it was stored. Empty if a duplicate delivery has already inserted it.
    stored = []
    match attempt.outcome:
        case Success() as success:
            record_job(connection, job, success, worker_id=worker_id, began_at=reserved.now)
            stored = [EndedJob(success.id, JobStatus.COMPLETED, None)]
        case UnsuccessfulEnding() as ending:
            stored = _adopt(job, ending, worker_id, reserved.now)
    # The execution has left a function that reports the outcome once that is stored.
    report = attempt.report
    attempt.report = None
    if stored and report:
        report(stored[0])


def _adopt(
    job: NewJob, ending: UnsuccessfulEnding, worker_id: WorkerId, began_at: datetime
) -> list[EndedJob]:
    """Insert a job with its first attempt, unless a duplicate delivery has already done so."""
    settings = get_settings()
    connection = get_connection()
    with transaction.atomic(using=connection.alias):
        if not enqueue_jobs(connection, [job], [ending.id]):
            return []
        token = adopt_job(connection, ending.id, worker_id=worker_id, began_at=began_at)
        return end_attempts(
            connection,
            [replace(ending, fence_token=token)],
            worker_id=worker_id,
            backoff_base=settings.backoff_base,
            backoff_cap=settings.backoff_cap,
        )


def _as_claimed(job: NewJob, job_id: JobId, now: datetime) -> ClaimedJob:
    """Return the job as a claim would, for the worker's code. It has no row, lease or token."""
    times = dict.fromkeys((ENQUEUED_AT, BEGAN_AT), now.isoformat())
    return ClaimedJob(
        id=job_id,
        job_name=job.job_name,
        tenant_id=job.tenant_id,
        queue_name=job.queue,
        priority=job.priority,
        claim_order=0,
        fence_token=FenceToken(0),
        attempt=1,
        max_attempts=job.max_attempts,
        claims=1,
        payload=job.payload,
        payload_version=job.payload_version,
        meta=job.meta and encode(parse_meta(job.meta) | times),
        created_us=epoch_microseconds(now),
        shard=get_settings().database,
    )


# Created with the first job, after Celery has forked: the timeout thread wouldn't survive a fork.
@cache
def _execution() -> Execution:
    # Leave out the middleware that sends jobs to the broker.
    settings = replace(get_settings(), celery_queues=())
    LogCapture.start(settings, registry)
    # If a handler is overdue, only Celery can replace the process, at its task_time_limit.
    return Execution(
        registry=registry,
        chain=sync_chain(settings.all_middleware, registry),
        watch=DeadlineWatch(),
        grace=settings.timeout_grace,
    )
