"""Run a job's message in our own worker, through Celery's Request and tracer.

A *Request* is Celery's object for one received message. The *tracer* is the function that Celery
builds for each task: it calls the task, stores the result and sends the signals. The *envelope* is
all of a message except its body.
"""

from __future__ import annotations

import base64
import logging
import socket
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import cache
from os import getpid
from time import monotonic
from typing import Any, Final

from billiard.einfo import ExceptionInfo  # type: ignore[import-untyped]
from celery import signals
from celery.app.task import Context
from celery.exceptions import Reject, TaskRevokedError
from django.core.cache import close_caches
from django.db import connections
from kombu.message import Message
from kombu.serialization import prepare_accept_content
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from ...handler.context import JobContext, claimed_meta, encrypts_values, running_job
from ...utils.observers import observing
from .. import internals
from ..messages import find_task_id, read_call
from ..runs import TaskRun, current_run, end_body, raise_final_error, revocation_outcome

_celery_logger: Final = logging.getLogger("celery.worker.strategy")

#: What the tracer's line about a task's end has of its arguments, its result and its error.
_PRIVATE_FIELDS: Final = frozenset({"args", "kwargs", "return_value", "exc", "traceback"})

HOSTNAME: Final = f"celery@{socket.gethostname()}"

#: Enforces a soft and a hard time limit on a block.
TimeLimits = Callable[[float | None, float | None], AbstractContextManager[None]]


@dataclass(slots=True)
class _ProcessState:
    """What a worker has prepared in this process. Under ``run_jobs`` the defaults apply.

    Attributes:
        tracers: The tracers built so far. None builds one for each run, which sees a test's mocks.
        consumer: The sender of ``task_received``.
    """

    tracers: dict[Any, Any] | None = None
    consumer: Any = None
    time_limits: TimeLimits = field(default=lambda soft, hard: nullcontext())

    def get_tracer(self, task: Any) -> Any:
        """Return the tracer of a task, which a worker builds only once."""
        if self.tracers is None:
            # This is run_jobs(). In a worker, end_body() keeps later sends, such as the
            # next task of a chain, out of the open transaction. Here they must join the test's.
            return internals.build_tracer(task, HOSTNAME)
        if task not in self.tracers:
            tracer = internals.build_tracer(task, HOSTNAME)
            internals.call_after_body(tracer, end_body)
            self.tracers[task] = tracer
        return self.tracers[task]


process: Final = _ProcessState()

_request_class: Final = cache(symbol_by_name)


def open_message(
    app: Any, context: JobContext, queue: str, envelope: str, body: str
) -> tuple[dict[str, Any], str | bytes]:
    """Return the envelope and the body that a broker would deliver.

    ``queue`` is the job's, which is not the message's after an operator has moved the job.
    """
    raw = json.loads(envelope)
    # The stored body is already decoded. After ``celery migrate``, this property would still name
    # the old broker's encoding.
    raw["properties"].pop("body_encoding", None)
    route = raw["properties"]["delivery_info"]
    if queue != raw["queue"] and internals.accepts_queue(app, queue):
        # The job was moved. Name its new queue in the message, so that Celery sends retries there.
        route.update(exchange="", routing_key=queue)
    # raw["claims"] is the job's number of claims when the message was stored. One more claim is
    # the first delivery, and any further one is a redelivery.
    route["redelivered"] = context.claims > raw["claims"] + 1
    return raw, body if raw["is_text"] else base64.b64decode(body)


class Delivery(TaskRun):
    """A run in our worker. To Celery's Request, it is both the pool and the channel.

    Raises:
        Exception: The message cannot be decoded.
    """

    def __init__(
        self, task: Any, context: JobContext, queue: str, envelope: str, body: str
    ) -> None:
        raw, content = open_message(task.app, context, queue, envelope, body)
        super().__init__(task, context, raw)
        message = Message(
            content,
            content_type=raw["content-type"],
            content_encoding=raw["content-encoding"],
            headers=raw["headers"],
            properties=raw["properties"],
            delivery_info=raw["properties"]["delivery_info"],
            accept=prepare_accept_content(task.app.conf.accept_content),
        )
        self.request = _request_class(task.Request)(
            message, app=task.app, task=task, hostname=HOSTNAME, on_reject=self._on_reject
        )

    def _on_reject(self, logger: Any, errors: Any, requeue: bool) -> None:
        self.is_requeued = requeue

    def apply_async(self, target: Any, **options: Any) -> None:
        """Run the task now. ``options`` are the limits and callbacks for a Celery pool."""
        request = self.request
        conf = request.app.conf
        # Celery leaves the app's defaults to its pool.
        soft = options.get("soft_timeout") or conf.task_soft_time_limit
        hard = options.get("timeout") or conf.task_time_limit
        tracer = process.get_tracer(request.task)
        options["accept_callback"](getpid(), monotonic())
        try:
            with self.as_current(), process.time_limits(soft, hard):
                result, self.error = internals.run_tracer(tracer, request)
        except Reject as error:
            # A callback such as on_success() has raised it. As in run_tracer(), a result is
            # (has failed, the failure, seconds).
            result = (1, ExceptionInfo(internal=True), 0.0)
            self.error = error
        except Exception as error:
            # The tracer could not report a failure: the backend or on_failure() has raised.
            info = ExceptionInfo(internal=True)
            internals.announce_failure(request, error, info)
            result = (1, info, 0.0)
            self.error = error
        finally:
            internals.forget_request(request)
            close_caches()
        options["callback"](result)


def _reconnect(**kwargs: Any) -> None:
    """Let the tracer store a failure although the task has broken a connection.

    A soft time limit that interrupts a query breaks the connection. Celery's own worker has closed
    all connections by this point, but ours hasn't: see ``internals.disable_connection_fixup``.
    """
    if current_run.get() is not None:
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
        if (task_id := find_task_id(claimed_meta(context))) is not None:
            report_undecodable(task.backend, task_id, context.arguments, error)
        raise_final_error(context, error)
    request = delivery.request
    state = delivery.start()
    if state.is_redriven:
        # An operator has retried the job, which overrides the task's expiry and its revocation.
        request.expires = None
        internals.forget_revocation(request.id)
    if _celery_logger.isEnabledFor(logging.INFO):
        with observing("A log handler"):
            internals.log_received(request)
    if state.is_revoked:
        internals.announce_revoked(request, was_running=False)
    try:
        if not request.revoked():
            signals.task_received.send(sender=process.consumer, request=request)
        # If the task asks for a retry, an error in a callback or the backend must not lose it.
        with delivery.protecting_retry():
            # This calls delivery.apply_async(), or raises if the task is revoked or has expired.
            request.execute_using_pool(delivery)
    except TaskRevokedError:
        raise_final_error(context, revocation_outcome(has_expired=not state.is_revoked))
    delivery.finish()


def report_undecodable(
    backend: Any, task_id: str, arguments: dict[str, Any], error: Exception
) -> None:
    """Store the failure of a task whose message can't be decoded, so that ``get()`` returns."""
    call = read_call(arguments)
    request = call and Context({**call.headers, **call.embed, "args": (), "kwargs": {}})
    # Errbacks would run with arguments from a message that was refused.
    backend.mark_as_failure(task_id, error, request=request, call_errbacks=False)


def _hide_encrypted(record: logging.LogRecord) -> bool:
    """A log filter: keep an encrypted task's values out of the tracer's line. Pass all records."""
    context = running_job()
    if context is not None and internals.is_outcome_record(record) and encrypts_values(context):
        # The record's arguments are the same dict.
        data = vars(record)["data"]
        data |= dict.fromkeys(_PRIVATE_FIELDS.intersection(data), "[encrypted]")
        # The worker logs the error itself, after masking it.
        record.exc_info = None
    return True


logging.getLogger("celery.app.trace").addFilter(_hide_encrypted)
