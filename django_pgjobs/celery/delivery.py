"""Run a job's message through Celery's own Request and tracer.

A task that fails raises its exception here too, so its job is dead. The exception is marked as
final, which tells the worker that Celery knows. For every other end, see settling.py.
"""

from __future__ import annotations

import base64
import logging
import socket
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cache, wraps
from os import getpid
from time import monotonic
from typing import Any, Final, NoReturn

from billiard.einfo import ExceptionInfo  # type: ignore[import-untyped]
from celery import Task, signals
from celery.app.task import Context
from celery.exceptions import Ignore, Reject, Retry, TaskRevokedError
from django.core.cache import close_caches
from django.db import Error, connections
from kombu.message import Message
from kombu.serialization import prepare_accept_content
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from ..conf import LONGEST_DURATION
from ..definitions.attempts.context import JobContext, claimed_meta, mark_final_error
from ..definitions.attempts.continuations import Continuation
from ..definitions.attempts.persistence import retry_write
from ..outcomes import Cancel, Snooze
from ..sentry import IS_EXPECTED
from ..store.celery_tasks import ClaimedTask, TaskState, acknowledge_task, check_task
from . import internals
from .connections import kept_connection
from .messages import read_call, stamps_of, task_id_of
from .sending import MAX_ATTEMPTS, Outgoing

logger: Final = logging.getLogger("django_pgjobs.worker")
_celery_logger: Final = logging.getLogger("celery.worker.strategy")

HOSTNAME: Final = f"celery@{socket.gethostname()}"

#: The delay of a task that could not start because the database didn't answer.
_AFTER_OUTAGE: Final = timedelta(seconds=2)

#: Enforces a soft and a hard time limit on a block.
TimeLimits = Callable[[float | None, float | None], AbstractContextManager[None]]


@dataclass(slots=True)
class Process:
    """What a worker has prepared in this process. Under ``run_jobs`` it is nothing.

    Attributes:
        tracers: The tracers built so far. None builds one for each run, which sees a test's mocks.
        consumer: The sender of ``task_received``.
    """

    tracers: dict[Any, Any] | None = None
    consumer: Any = None
    time_limits: TimeLimits = field(default=lambda soft, hard: nullcontext())

    def tracer_of(self, task: Any) -> Any:
        """Return the tracer of a task."""
        tracers = {} if self.tracers is None else self.tracers
        if task not in tracers:
            tracers[task] = internals.build_tracer(task, HOSTNAME)
        return tracers[task]


process: Final = Process()

_current: Final[ContextVar[Delivery | None]] = ContextVar("pgjobs_celery_delivery", default=None)

_request_class: Final = cache(symbol_by_name)


class Delivery:
    """One run of a message. To Celery's Request, it is both the pool and the channel.

    Args:
        queue: The job's queue, which is not the message's after an operator has moved the job.

    Raises:
        Exception: The message cannot be decoded.
    """

    def __init__(
        self, task: Any, context: JobContext, queue: str, envelope: str, body: str
    ) -> None:
        self.context = context
        self.envelope = raw = json.loads(envelope)
        properties = raw["properties"]
        is_redelivered = context.claims > raw["claims"] + 1
        route = properties["delivery_info"]
        if queue != raw["queue"] and internals.accepts_queue(task.app, queue):
            # Celery sends retries there.
            route = {"exchange": "", "routing_key": queue}
        message = Message(
            body if raw["is_text"] else base64.b64decode(body),
            content_type=raw["content-type"],
            content_encoding=raw["content-encoding"],
            headers=raw["headers"],
            properties=properties,
            delivery_info={**route, "redelivered": is_redelivered},
            accept=prepare_accept_content(task.app.conf.accept_content),
        )
        self.request = _request_class(task.Request)(
            message, app=task.app, task=task, hostname=HOSTNAME, on_reject=self._on_reject
        )
        self.retry: tuple[Outgoing, str] | None = None
        self.replacement: Any = None
        self.error: BaseException | None = None
        self.is_requeued = False

    def _on_reject(self, logger: Any, errors: Any, requeue: bool) -> None:
        self.is_requeued = requeue

    def apply_async(self, target: Any, **pool: Any) -> None:
        """Run the task now. The arguments are those that Celery passes to its pools."""
        request, conf = self.request, self.request.app.conf
        # Celery leaves the app's defaults to its pool.
        soft = pool.get("soft_timeout") or conf.task_soft_time_limit
        hard = pool.get("timeout") or conf.task_time_limit
        tracer = process.tracer_of(request.task)
        pool["accept_callback"](getpid(), monotonic())
        token = _current.set(self)
        try:
            with process.time_limits(soft, hard):
                result, self.error = internals.run_tracer(tracer, request)
        except Reject as error:
            # Raised by a handler such as on_success().
            result, self.error = (1, ExceptionInfo(internal=True), 0.0), error
        except Exception as error:
            # The tracer could not report a failure: the backend or on_failure() has raised.
            info = ExceptionInfo(internal=True)
            internals.announce_failure(request, error, info)
            result, self.error = (1, info, 0.0), error
        finally:
            _current.reset(token)
            internals.forget_request(request)
            close_caches()
        pool["callback"](result)


def _reconnect(**kwargs: Any) -> None:
    """Let the tracer store a failure although the task has broken a connection.

    A soft time limit that interrupts a query does that. In its own worker, Celery has closed all
    connections by now: see ``internals.disable_connection_fixup``.
    """
    if _current.get() is not None:
        for connection in connections.all(initialized_only=True):
            is_open = connection.connection is not None and not connection.in_atomic_block
            if is_open and not connection.is_usable():
                connection.close()


signals.task_internal_error.connect(_reconnect)


def run_task(task: Any, context: JobContext, envelope: str, body: str) -> None:
    """Run a task, and raise what decides the outcome of its job."""
    try:
        delivery = Delivery(task, context, context.queue, envelope, body)
    except Exception as error:
        if (task_id := task_id_of(claimed_meta(context))) is not None:
            report_undecodable(task.backend, task_id, context.arguments, error)
        _end(context, error)
    request = delivery.request
    state = _start(request, context)
    if state.is_redriven:
        internals.forget_expiry(request)
    if _celery_logger.isEnabledFor(logging.INFO):
        internals.log_received(request)
    if state.is_revoked:
        internals.announce_revoked(request, was_running=False)
    try:
        if not request.revoked():
            signals.task_received.send(sender=process.consumer, request=request)
        request.execute_using_pool(delivery)
    except TaskRevokedError:
        _end(context, Cancel("The task was revoked." if state.is_revoked else "The task expired."))
    _finish(delivery)


def _start(request: Any, context: JobContext) -> TaskState:
    """Acknowledge a task unless it has ``acks_late``, and find out if it may still run."""
    stamps = stamps_of(request.request_dict)
    claimed = ClaimedTask(context.id, context._fence_token, str(request.id), stamps)
    start = check_task if request.task.acks_late else acknowledge_task
    try:
        state = retry_write(lambda: start(kept_connection(context.database), claimed), [0.0])
    except Error as error:
        logger.warning("A task could not start and is requeued: id=%s %s", context.id, error)
        raise Snooze(_AFTER_OUTAGE) from None
    if state is None or state.is_cancelled:
        # If the lease is lost, the database rejects this outcome.
        raise Cancel("The task was cancelled before it started.")
    return state


def _finish(delivery: Delivery) -> None:
    error = delivery.error
    if delivery.replacement is not None:
        delivery.replacement.delay()
    if delivery.retry is not None:
        outgoing, payload = delivery.retry
        raw = delivery.envelope
        priority = raw["properties"].get("priority") or 0
        is_here = outgoing.queue in {raw["queue"], delivery.context.queue}
        if isinstance(error, Retry) and is_here and outgoing.priority == priority:
            now = datetime.now(UTC)
            delay = min(max((outgoing.eta or now) - now, timedelta(0)), LONGEST_DURATION)
            cause = error.exc if isinstance(error.exc, BaseException) else error
            raise Continuation(delay, error=cause, payload=payload, max_attempts=MAX_ATTEMPTS)
        # It goes elsewhere, or the task has gone on, as after retry(throw=False).
        outgoing.send()
    if delivery.is_requeued:
        raise Snooze(timedelta(0))
    if error is not None and not isinstance(error, Ignore | Retry):
        if isinstance(error, (Reject, delivery.request.task.throws or ())):
            vars(error)[IS_EXPECTED] = True
        _end(delivery.context, error)


def _end(context: JobContext, error: BaseException) -> NoReturn:
    """End the job with an error that Celery has already reported."""
    mark_final_error(context, error)
    raise error


def report_undecodable(
    backend: Any, task_id: str, arguments: dict[str, Any], error: Exception
) -> None:
    """Store the failure of a task whose message can't be decoded, so that ``get()`` returns."""
    call = read_call(arguments)
    request = call and Context({**call.headers, **call.embed, "args": (), "kwargs": {}})
    # Errbacks would run with arguments from a message that was refused.
    backend.mark_as_failure(task_id, error, request=request, call_errbacks=False)


def hold_retry(outgoing: Outgoing) -> bool:
    """Keep the message of ``self.retry()`` until the task has returned. Return whether it is one.

    Inside ``atomic()``, the exception that ``retry()`` raises would roll back a new job.
    """
    delivery, headers = _current.get(), outgoing.headers
    if delivery is None or delivery.retry is not None:
        return False
    running = delivery.request.request_dict
    # A task that was sent under a second name retries under its own.
    is_same = (headers["id"], headers["task"]) == (running["id"], delivery.request.task.name)
    # self.replace() keeps the id too.
    if not (is_same and (headers.get("retries") or 0) > (running.get("retries") or 0)):
        return False
    # The job keeps its name, to which encryption binds the message.
    headers["task"] = running["task"]
    # Encode it now, so that the task learns of an error.
    job = outgoing.to_job(tenant=delivery.context.tenant_id, claims=delivery.context.claims)
    delivery.retry = outgoing, job.payload
    return True


@cache
def hold_replacements() -> None:
    """Do the same for ``self.replace()``, which also sends a task and then raises."""
    on_replace = Task.on_replace

    @wraps(on_replace)
    def hold(task: Any, sig: Any) -> Any:
        delivery = _current.get()
        in_transaction = any(one.in_atomic_block for one in connections.all(initialized_only=True))
        if delivery is None or task.request.is_eager or not in_transaction:
            return on_replace(task, sig)
        delivery.replacement = sig
        raise Ignore("Replaced by new task")

    Task.on_replace = hold
