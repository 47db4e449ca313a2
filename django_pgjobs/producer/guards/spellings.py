"""What to write in place of other queues' options and methods.

These hints only explain a name that was already refused. They reserve nothing: a handler's own
parameter may have any of these names.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from ...utils.parsing.suggestions import suggest

_ATTEMPTS: Final = "Use max_attempts=…, which also counts the first attempt, so add one."
_BACKOFF: Final = "Use @job(backoff=Backoff(base=…, cap=…)), with timedeltas."
_CONTEXT: Final = "Take a JobContext as first parameter."
_KEY: Final = "Enqueue with using(unique_key=…)."
_RETENTION: Final = "Finished jobs and their results are kept for PGJOBS['HISTORY_RETENTION']."
_TIMEOUT: Final = "Use @job(timeout=…), with seconds or a timedelta."

#: The options whose nearest spelling would mislead, or whose value has to change too.
OPTIONS: Final = {
    "actor_name": "Use @job(name=…).",
    "autoretry_for": (
        "To retry only these exceptions, pass them as retry_on, and add discard_on=Exception."
    ),
    "bind": _CONTEXT,
    "context": _CONTEXT,
    "default_retry_delay": "Use @job(backoff=…).",
    "depends_on": "Enqueue with using(after=…).",
    "failure_ttl": _RETENTION,
    "hook": "Enqueue the hook as a job, with using(after_ended=…).",
    "job_id": _KEY,
    "job_timeout": _TIMEOUT,
    "lock": "Enqueue with using(group=…).",
    "max_age": "Enqueue with using(expires=…), with seconds or a timedelta.",
    "max_backoff": _BACKOFF,
    "max_retries": _ATTEMPTS,
    "min_backoff": _BACKOFF,
    "on_retry_exhausted": "Use @job(on_failure=…).",
    "pass_context": _CONTEXT,
    "queue_name": "Use queue=….",
    "queueing_lock": _KEY,
    "result_ttl": _RETENTION,
    "retries": _ATTEMPTS,
    "retry": _ATTEMPTS,
    "retry_backoff": _BACKOFF,
    "retry_delay": "Use @job(backoff=…).",
    "schedule_at": "Enqueue with using(at=…).",
    "schedule_in": "Enqueue with using(delay=…).",
    "throws": "Use @job(discard_on=…).",
    "time_limit": _TIMEOUT,
    "ttl": "Enqueue with using(expires=…).",
}

METHODS: Final = {
    "apply_async": "Use enqueue().",
    "call_local": "Call the job itself to run it here, or use enqueue().",
    "configure": "Use using().",
    "defer": "Use enqueue().",
    "defer_async": "Use aenqueue().",
    "delay": "Use enqueue().",
    "map": "Use enqueue_many(), with prepare() for each job.",
    "message": "Use prepare().",
    "s": "Use prepare(), or using(after=…) for a chain.",
    "schedule": "Use using(delay=…).enqueue() or using(at=…).enqueue().",
    "send": "Use enqueue().",
    "send_with_options": "Use using(…).enqueue(). A delay is in seconds, not milliseconds.",
}


def suggest_option(name: str, known: Collection[str]) -> str:
    """Return a sentence that says what to write in place of an unknown option."""
    return OPTIONS.get(name) or suggest(name, known)
