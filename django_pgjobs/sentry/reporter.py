"""Report jobs to Sentry: a scope and a transaction for each attempt, and an event at death.

*Scope* and *transaction* are Sentry's terms: the data that is attached to events, and the trace of
one operation. An attempt is *private* if its job has encrypted or redacted arguments. Its events
are then *scrubbed* of anything that could contain them (scrubbing.py). A *check-in* tells Sentry's
cron monitoring about a scheduled run (check_ins.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Final

import sentry_sdk
from sentry_sdk.scope import Scope, use_isolation_scope, use_scope

from ..handler.context import JobContext, claimed_meta
from ..schema.job_meta import SENTRY_TRACE
from ..utils.observers import observed_by, observing
from .check_ins import check_in
from .marks import IS_EXPECTED, IS_REPORTED
from .scrubbing import IS_PRIVATE, SCRUBBING, install_scrubbers, mark_private

#: Versions 2 and 3 have different functions for tracing.
_sdk: Final[Any] = sentry_sdk

_OPERATION: Final = "queue.process"

#: Baggage comes from the request's headers, so its sender chooses its size.
_LONGEST_HEADER: Final = 2_000


@dataclass(slots=True)
class _AttemptState:
    """What the reporter knows of the attempt in the current context."""

    is_private: bool
    has_failed: bool = False


_current_attempt: Final[ContextVar[_AttemptState | None]] = ContextVar(
    "pgjobs_sentry", default=None
)


class Reporter:
    """Everything that the other layers ask of the SDK."""

    _is_process_private = False

    def protect_process(self) -> None:
        """Scrub everything that is sent outside an attempt."""
        self._is_process_private = True
        install_scrubbers(self._is_private)

    def require_scrubbing(self) -> None:
        """Raise ImproperlyConfigured if the SDK would send events past the scrubbers."""
        install_scrubbers(self._is_private)
        SCRUBBING.require()

    def _is_private(self) -> bool:
        running = _current_attempt.get()
        return running.is_private if running else self._is_process_private

    def trace_headers(self) -> dict[str, str] | None:
        """Return the headers that let a job continue the current trace, if there is one."""
        headers = None
        with observing("Sentry"):
            headers = _trace_headers()
        return headers

    @contextmanager
    def empty_scope(self) -> Iterator[None]:
        """Run a block with nothing but the global scope."""
        with use_isolation_scope(Scope()), use_scope(Scope()):
            yield

    def pass_scope_to(self, variables: Context) -> None:
        """Set this thread's scopes in another context."""
        variables.run(Scope.set_isolation_scope, Scope.get_isolation_scope().fork())
        variables.run(Scope.set_current_scope, Scope.get_current_scope().fork())

    @contextmanager
    def attempt(self, contexts: Sequence[JobContext], *, is_private: bool) -> Iterator[None]:
        """Give an attempt, or the attempts of a chunk, their own scope and transaction.

        Args:
            is_private: whether the jobs have encrypted or redacted arguments.
        """
        first = contexts[0]
        running = _AttemptState(is_private)
        # The jobs of a chunk come from different traces.
        headers = claimed_meta(first).get(SENTRY_TRACE) if len(contexts) == 1 else None
        with ExitStack() as stack:
            token = _current_attempt.set(running)
            stack.callback(_current_attempt.reset, token)
            scope = stack.enter_context(_sdk.isolation_scope())
            _tag_scope(scope, first)
            if is_private:
                install_scrubbers(self._is_private)
                scope.add_event_processor(mark_private)
            # If the rest fails, the attempt must keep its scope, which has its events scrubbed.
            transaction = _transaction(first, headers if isinstance(headers, dict) else {})
            span: Any = stack.enter_context(observed_by("Sentry", transaction))
            with observing("Sentry"):
                for context in contexts:
                    # Only the job's first claim opens the check-in, which its retries share.
                    if context.claims == 1:
                        check_in(context, "in_progress")
            yield
            # The SDK's two tracing APIs set a status differently.
            if hasattr(span, "set_status"):
                span.set_status("internal_error" if running.has_failed else "ok")
            elif span is not None and running.has_failed:
                span.status = "error"

    def copy_scope(self, *, has_failed: bool) -> Context:
        """Record whether the handler has failed, and return a copy of the context variables.

        The copy has its own Sentry scope, which remains usable after the attempt's has closed.
        """
        if has_failed and (running := _current_attempt.get()):
            running.has_failed = True
        with _sdk.isolation_scope():
            return copy_context()

    def note_end(self, context: JobContext, error: BaseException | None, *, is_dead: bool) -> None:
        """Check in for a job that is over, and send its error if it is dead."""
        # This is None outside the attempt's scope, as when the worker reports for a dead child.
        running = _current_attempt.get()
        # A new scope, because a chunk has several jobs, and a killed process leaves no scope.
        with _sdk.isolation_scope() as scope:
            _tag_scope(scope, context, is_new=running is None)
            # An error that is marked as expected gets no event.
            if is_dead and error is not None and IS_EXPECTED not in vars(error):
                scope.add_event_processor(_mark_unhandled)
                if running is None:
                    # These errors have no traceback, which would tell the jobs apart.
                    scope.fingerprint = ["{{ default }}", context.name]
                _sdk.capture_exception(error)
            check_in(context, "error" if is_dead else "ok")

    def note_loss(self, job_id: int, name: str, queue: str, cause: str) -> None:
        """Send an event for a job that is dead although its handler raised nothing."""
        _sdk.capture_event(
            {
                "level": "error",
                "message": f"Job {name} is dead: {cause}",
                "transaction": name,
                "fingerprint": ["django_pgjobs", name, cause],
                "tags": {"job.name": name, "job.queue": queue},
                "contexts": {"job": {"id": job_id}},
                # Otherwise attach_stacktrace would add the worker's variables, with arguments.
                "threads": {"values": []},
            },
            hint={IS_PRIVATE: False},
        )


def _trace_headers() -> dict[str, str] | None:
    options = _sdk.get_client().options
    is_tracing = options["traces_sample_rate"] is not None or options["traces_sampler"]
    if not (is_tracing and _current_span()):
        return None
    headers = {"sentry-trace": _sdk.get_traceparent(), "baggage": _sdk.get_baggage()}
    return {key: text for key, text in headers.items() if text and len(text) <= _LONGEST_HEADER}


def _tag_scope(scope: Scope, context: JobContext, *, is_new: bool = True) -> None:
    """Tag a scope with a job. If ``is_new``, also drop what it has inherited, and name it."""
    if is_new:
        scope.clear_breadcrumbs()
        scope.set_user(None)
        Scope.get_current_scope().set_transaction_name(context.name, source="task")
    scope.set_tag("job.name", context.name)
    scope.set_tag("job.queue", context.queue)
    if context.tenant_id:
        scope.set_tag("job.tenant", context.tenant_id)
    scope.set_context(
        "job", {"id": context.id, "attempt": context.attempt, "max_attempts": context.max_attempts}
    )


def _streaming_api() -> Any:
    """Return the SDK's module for streamed spans, or None if spans aren't streamed.

    Version 3 always streams them, and version 2 does if the project has turned that on.
    """
    is_streaming = _sdk.get_client().options.get("trace_lifecycle") == "stream"
    if is_streaming or not hasattr(_sdk, "start_transaction"):
        return import_module("sentry_sdk.traces")
    return None


def _current_span() -> Any:
    return (_streaming_api() or _sdk).get_current_span()


@contextmanager
def _transaction(context: JobContext, headers: dict[str, str]) -> Iterator[Any]:
    """Trace an attempt with either of the SDK's APIs, continuing the trace in ``headers``."""
    data = {
        "messaging.system": "django_pgjobs",
        "messaging.message.id": str(context.id),
        "messaging.destination.name": context.queue,
        "messaging.message.retry.count": context.attempt - 1,
    }
    span_manager: AbstractContextManager[Any]
    if traces := _streaming_api():
        if headers:
            traces.continue_trace(headers)
        else:
            traces.new_trace()
        attributes = {"sentry.op": _OPERATION, "sentry.segment.name.source": "task", **data}
        span_manager = traces.start_span(
            name=context.name, attributes=attributes, parent_span=None
        )
    else:
        Scope.get_isolation_scope().set_new_propagation_context()
        continued = _sdk.continue_trace(headers, op=_OPERATION, name=context.name, source="task")
        for key, value in data.items():
            continued.set_data(key, value)
        span_manager = _sdk.start_transaction(continued)
    with span_manager as span:
        yield span


def _mark_unhandled(event: Any, hint: Any) -> Any:
    for exception in event.get("exception", {}).get("values", []):
        mechanism = exception.get("mechanism") or {}
        kind = "chained" if mechanism.get("type") == "chained" else "django_pgjobs"
        exception["mechanism"] = {**mechanism, "type": kind, "handled": False}
    return event


def _drop_death_log(event: Any, hint: Any) -> Any:
    """Drop the logging integration's event for a job's death, which has an event of its own."""
    return None if getattr(hint.get("log_record"), IS_REPORTED, False) else event


Scope.get_global_scope().add_event_processor(_drop_death_log)
