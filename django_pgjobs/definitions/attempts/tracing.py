"""OpenTelemetry spans for jobs, connected by the W3C trace context in the job's meta.

The spans are ``send`` for the enqueue, ``wait`` for the time in the queue, and ``process`` for
each attempt. Imported only if ``PGJOBS["TRACING"]`` is set, because OpenTelemetry is optional.

See https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from asgiref.sync import iscoroutinefunction
from django.utils.decorators import sync_and_async_middleware
from opentelemetry import propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import Link, Span, SpanKind, Status, StatusCode

from ...conf import get_settings
from ...outcomes import Cancel, Snooze, suspension_in
from ...store.enqueue import NewJob
from ..arguments.payloads import encode
from .context import JobContext, claimed_meta

_SYSTEM: Final = "django_pgjobs"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

#: A proxy, so the project can set its tracer provider later.
_tracer: Final = trace.get_tracer(_SYSTEM)


@contextmanager
def sending(jobs: Sequence[NewJob]) -> Iterator[tuple[Span, list[NewJob]]]:
    """Trace an enqueue. Yield the span, and the jobs with its trace context in their meta."""
    names, queues = {job.job_name for job in jobs}, {job.queue for job in jobs}
    name = f"send {names.pop()}" if len(names) == 1 else "send"
    attributes = _attributes("send", queues.pop() if len(queues) == 1 else None)
    if len(jobs) != 1:
        attributes["messaging.batch.message_count"] = len(jobs)
    with _tracer.start_as_current_span(
        name, kind=SpanKind.PRODUCER, attributes=attributes
    ) as span:
        carrier: dict[str, str] = {}
        propagate.inject(carrier)
        # Without a provider the carrier is empty, and a job without meta stays without it.
        traced = [replace(job, meta=_with_trace(job.meta, carrier)) for job in jobs]
        yield span, traced if carrier else list(jobs)


@sync_and_async_middleware
def trace_attempts(get_result: Callable[[JobContext], Any]) -> Callable[[JobContext], Any]:
    """The outermost middleware, which traces each attempt."""

    def middleware(context: JobContext) -> Any:
        with _processing(context):
            return get_result(context)

    async def async_middleware(context: JobContext) -> Any:
        with _processing(context):
            return await get_result(context)

    return async_middleware if iscoroutinefunction(get_result) else middleware


@contextmanager
def _processing(context: JobContext) -> Iterator[None]:
    meta = claimed_meta(context)
    creation = propagate.extract(meta.get("trace", {}), context=Context())
    sent = trace.get_current_span(creation).get_span_context()
    links = [Link(sent)] if sent.is_valid else []
    is_child = get_settings().tracing == "parent"
    parent = creation if is_child else Context()
    attributes: dict[str, Any] = {
        "messaging.message.id": str(context.id),
        "messaging.client.id": context.worker_id,
        "messaging.django_pgjobs.job.name": context.name,
        "messaging.django_pgjobs.job.attempt": context.attempt,
    }
    if links and context.claims == 1:
        # From enqueue to claim, by the database server's clock.
        waited = _tracer.start_span(
            f"wait {context.name}",
            context=parent,
            attributes=attributes | _attributes("wait", context.queue),
            links=links,
            start_time=_nanoseconds(meta["enqueued_at"]),
        )
        waited.end(_nanoseconds(meta["began_at"]))
        parent = parent if is_child else trace.set_span_in_context(waited, parent)
    with _tracer.start_as_current_span(
        f"process {context.name}",
        context=parent,
        kind=SpanKind.CONSUMER,
        attributes=attributes | _attributes("process", context.queue),
        links=links,
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        try:
            yield
        except (Snooze, Cancel):
            # The handler chose this outcome, so it is not an error.
            raise
        except BaseException as error:
            if suspension_in(error) is not None:
                raise
            span.record_exception(error)
            span.set_attribute("error.type", type(error).__qualname__)
            span.set_status(Status(StatusCode.ERROR, str(error)))
            raise


def _attributes(operation: str, queue: str | None) -> dict[str, Any]:
    attributes: dict[str, Any] = {
        "messaging.system": _SYSTEM,
        "messaging.operation.name": operation,
    }
    if operation != "wait":
        attributes["messaging.operation.type"] = operation
    if queue is not None:
        attributes["messaging.destination.name"] = queue
    return attributes


def _with_trace(meta: str | None, carrier: dict[str, str]) -> str:
    return encode({**(json.loads(meta) if meta else {}), "trace": carrier})


def _nanoseconds(instant: str) -> int:
    return (datetime.fromisoformat(instant) - _EPOCH) // timedelta(microseconds=1) * 1000
