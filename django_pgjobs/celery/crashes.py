"""Let Celery decide what becomes of a task whose child process has died, in both workers.

``Request.on_failure`` may store a failure, requeue the message, send a retry, or find that the
task had already succeeded. That depends on Celery's version, the task's options and its Request
class, so we call it and watch what it does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from celery.exceptions import Retry

from ..exceptions import ProcessDied
from ..handler.context import mark_final_error
from ..store.finish.finishing import AttemptOutcome
from ..worker.attempts import Attempt
from ..worker.run.outcomes.end_attempt import build_success
from ..worker.run.outcomes.failures import classify
from .outcomes import Continuation
from .runs import TaskRun


def report_crash(
    attempt: Attempt, run: TaskRun, request: Any, death: ProcessDied, report: Callable[[], None]
) -> AttemptOutcome | None:
    """Tell Celery of a crash. Return the job's outcome if the task is retried or has succeeded.

    Otherwise the attempt fails with ``death``, which is marked as final unless the task may run
    again. ``report`` calls the request's ``on_failure``.
    """
    with _recording_events(request) as events, run.as_current(), run.protecting_retry():
        report()
    if run.retry is not None:
        run.error = Retry(exc=death)
        try:
            run.finish()
        except Continuation as continuation:
            return classify(attempt, continuation)
        # The retry has a job of its own.
        return build_success(attempt, None)
    if "task-succeeded" in events:
        # A chord counts its member after the success is stored. Only another run makes sure of it.
        return None if request.chord else build_success(attempt, None)
    if not events.get("task-rejected", {}).get("requeue"):
        mark_final_error(attempt.context, death)
    return None


@contextmanager
def _recording_events(request: Any) -> Iterator[dict[str, dict[str, Any]]]:
    """Collect the fields of a request's events by type, even if the worker sends no events."""
    events: dict[str, dict[str, Any]] = {}
    send_event = request.send_event

    def record(kind: str, /, **fields: Any) -> None:
        events[kind] = fields
        send_event(kind, **fields)

    request.send_event = record
    try:
        yield events
    finally:
        del request.send_event
