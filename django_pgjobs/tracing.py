"""OpenTelemetry spans for jobs, connected by the W3C trace context in the job's meta.

The spans are ``send`` for the enqueue, ``wait`` for the time in the queue, and ``process`` for
each attempt. Imported only if ``PGJOBS["TRACING"]`` is set, because OpenTelemetry is optional.
A broken tracer must not fail a job, so every call of it is wrapped in ``observing`` or
``observed_by``, which only log its errors.

See https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from asgiref.sync import iscoroutinefunction
from django.utils.decorators import sync_and_async_middleware
from opentelemetry import baggage, propagate, trace
from opentelemetry.context import Context, attach, detach, get_current
from opentelemetry.trace import Link, Span, SpanKind, Status, StatusCode

from .arguments.payloads import encode
from .conf import get_settings
from .definitions.privacy.encryption import has_encrypted
from .handler.chunks import ChunkedJob
from .handler.context import JobContext, claimed_meta
from .handler.privacy import is_private_attempt, is_private_job
from .outcomes import Cancel, Snooze, find_suspension
from .schema.job_meta import BEGAN_AT, ENQUEUED_AT, TRACE, parse_meta
from .store.enqueue import NewJob
from .utils.observers import observed_by, observing

_SYSTEM: Final = "django_pgjobs"
_OBSERVER: Final = "The tracer"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

#: A proxy, so the project can set its tracer provider later.
_tracer: Final = trace.get_tracer(_SYSTEM)


@dataclass(frozen=True, slots=True)
class ObservedSpan:
    """A span whose tracer's errors are only logged. ``span`` is None if it could not start."""

    span: Span | None

    def set_attribute(self, name: str, value: str) -> None:
        """Set an attribute of the span."""
        if self.span is not None:
            with observing(_OBSERVER):
                self.span.set_attribute(name, value)

    def record_error(self, error: BaseException, *, is_private: bool) -> None:
        """Mark the span as failed."""
        if self.span is None:
            return
        with observing(_OBSERVER):
            self.span.set_attribute("error.type", type(error).__qualname__)
            if is_private:
                _record_without_message(self.span, error)
            else:
                self.span.record_exception(error)
                self.span.set_status(Status(StatusCode.ERROR, str(error)))


@contextmanager
def sending(jobs: Sequence[NewJob]) -> Iterator[tuple[ObservedSpan, list[NewJob]]]:
    """Trace an enqueue. Yield the span, and the jobs with its trace context in their meta."""
    with observed_by(_OBSERVER, _send_span(jobs)) as started:
        span = ObservedSpan(started)
        traced = list(jobs)
        with observing(_OBSERVER):
            carrier: dict[str, str] = {}
            propagate.inject(carrier)
            # Without a provider the carrier is empty, and a job without meta stays without it.
            if carrier:
                traced = [replace(job, meta=_with_trace(job.meta, carrier)) for job in jobs]
        try:
            yield span, traced
        except Exception as error:
            is_private = any(
                has_encrypted(job.payload) or is_private_job(job.job_name) for job in jobs
            )
            span.record_error(error, is_private=is_private)
            raise


@contextmanager
def _send_span(jobs: Sequence[NewJob]) -> Iterator[Span]:
    names = {job.job_name for job in jobs}
    queues = {job.queue for job in jobs}
    name = f"send {names.pop()}" if len(names) == 1 else "send"
    attributes = _attributes("send", queues.pop() if len(queues) == 1 else None)
    if len(jobs) != 1:
        attributes["messaging.batch.message_count"] = len(jobs)
    with _tracer.start_as_current_span(
        name,
        kind=SpanKind.PRODUCER,
        attributes=attributes,
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        yield span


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
    with observed_by(_OBSERVER, _process_span(context)) as span:
        try:
            yield
        except (Snooze, Cancel):
            # The handler chose this outcome, so it is not an error.
            raise
        except BaseException as error:
            if find_suspension(error) is None:
                is_private = any(map(is_private_attempt, _jobs_in_call(context)))
                ObservedSpan(span).record_error(error, is_private=is_private)
            raise


@contextmanager
def _process_span(context: JobContext) -> Iterator[Span]:
    """Start the span of an attempt. On the job's first claim, also record its ``wait`` span.

    With ``TRACING="parent"``, both are children of the enqueue's span. Otherwise they form a new
    trace, which only links to it.
    """
    meta = claimed_meta(context)
    enqueue_context = _enqueue_context(context)
    send_span = trace.get_current_span(enqueue_context).get_span_context()
    links = [Link(send_span)] if send_span.is_valid else []
    is_child = get_settings().tracing == "parent"
    baggage_entries = _shared_baggage(context)
    # Span processors read the baggage from the parent, and handlers from the current context.
    parent = _with_baggage(enqueue_context if is_child else Context(), baggage_entries)
    attributes: dict[str, Any] = {
        "messaging.message.id": str(context.id),
        "messaging.client.id": context.worker_id,
        "messaging.django_pgjobs.job.name": context.name,
        "messaging.django_pgjobs.job.attempt": context.attempt,
    }
    if links and context.claims == 1:
        with observing(_OBSERVER):
            # From enqueue to claim, by the database server's clock.
            waited = _tracer.start_span(
                f"wait {context.name}",
                context=parent,
                attributes=attributes | _attributes("wait", context.queue),
                links=links,
                start_time=_nanoseconds(meta[ENQUEUED_AT]),
            )
            waited.end(_nanoseconds(meta[BEGAN_AT]))
            if not is_child:
                # The wait span is the root of the new trace.
                parent = trace.set_span_in_context(waited, parent)
    with (
        _attached(_with_baggage(get_current(), baggage_entries)),
        _tracer.start_as_current_span(
            f"process {context.name}",
            context=parent,
            kind=SpanKind.CONSUMER,
            attributes=attributes | _attributes("process", context.queue),
            links=links,
            record_exception=False,
            set_status_on_exception=False,
        ) as span,
    ):
        yield span


def _jobs_in_call(context: JobContext) -> Sequence[JobContext]:
    return context.chunk if isinstance(context, ChunkedJob) and context.chunk else [context]


def _enqueue_context(context: JobContext) -> Context:
    """Return the trace context that the enqueue stored in the job's meta."""
    return propagate.extract(claimed_meta(context).get(TRACE, {}), context=Context())


def _shared_baggage(context: JobContext) -> dict[str, object]:
    """Return the baggage that all jobs of a call share: a chunk serves many requests."""
    first, *others = (baggage.get_all(_enqueue_context(job)) for job in _jobs_in_call(context))
    return {
        name: value
        for name, value in first.items()
        if all(other.get(name) == value for other in others)
    }


def _with_baggage(context: Context, baggage_entries: dict[str, object]) -> Context:
    context = baggage.clear(context)
    for name, value in baggage_entries.items():
        context = baggage.set_baggage(name, value, context)
    return context


@contextmanager
def _attached(context: Context) -> Iterator[None]:
    token = attach(context)
    try:
        yield
    finally:
        detach(token)


def _record_without_message(span: Span, error: BaseException) -> None:
    """Record an error's class and frames. Its message, notes and causes may quote an argument."""
    kind = type(error).__qualname__
    frames = "".join(traceback.format_tb(error.__traceback__))
    span.add_event("exception", {"exception.type": kind, "exception.stacktrace": frames})
    span.set_status(Status(StatusCode.ERROR, kind))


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
    return encode(parse_meta(meta) | {TRACE: carrier})


def _nanoseconds(instant: str) -> int:
    return (datetime.fromisoformat(instant) - _EPOCH) // timedelta(microseconds=1) * 1000
