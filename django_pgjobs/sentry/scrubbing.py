"""Keep the arguments of a job that encrypts or redacts them out of Sentry's events.

Searching for their values isn't enough: a message may have a truncated or transformed copy. So
everything that the project's code can put a value in is withheld.

An event is *private* if it may contain such arguments, and only private events are scrubbed. The
*probe* is a test event that shows whether the SDK really calls our scrubbers.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import sentry_sdk

from ..adapters import Assumption

#: The key of an event's hint that decides whether it is scrubbed.
IS_PRIVATE: Final = "is_private_to_pgjobs"

#: The key of the probe's hint. Its value is a callback, which a scrubber calls with the event.
_ON_PROBE: Final = "on_pgjobs_probe"

_FILTERED: Final = "[Filtered]"

# The parts of an event that scrubbing keeps.
_OWN_CONTEXTS: Final = ("trace", "runtime", "job")
_OWN_TAGS: Final = ("job.name", "job.queue", "job.tenant", "celery_task_id")
_BREADCRUMB_KEYS: Final = ("type", "category", "level", "timestamp")


@dataclass(frozen=True, slots=True)
class _Scrubber:
    """One of the client's ``before_send`` options, which runs the project's own function first."""

    option: str
    original: Callable[[Any, Any], Any]
    is_private: Callable[[], bool]

    def __call__(self, event: Any, hint: Any) -> Any:
        if _ON_PROBE in hint:
            return hint[_ON_PROBE](event)
        is_private = hint.get(IS_PRIVATE, self.is_private())
        if not is_private:
            return self.original(event, hint)
        if self.option == "before_send_log":
            # Drop the log entry, which is free text.
            return None
        if self.option == "before_send_span":
            # Scrub a span even if the project's function raises or returns None. The SDK would
            # drop an event then, but it sends a span as it was.
            with suppress(Exception):
                event = self.original(event, hint) or event
            _scrub_streamed_span(event)
        elif (event := self.original(event, hint)) is not None:
            scrub(event)
        return event


def install_scrubbers(is_private: Callable[[], bool]) -> None:
    """Make scrubbing the current client's last step before its transport.

    An event processor would be too early: Sentry's Celery integration adds the task's arguments
    in a later one, and the client adds a stack with variables after all of them.
    """
    options = sentry_sdk.get_client().options
    for name in ("before_send", "before_send_transaction", "before_send_span", "before_send_log"):
        original = options.get(name) or (options.get("_experiments") or {}).get(name)
        if not isinstance(original, _Scrubber):
            options[name] = _Scrubber(name, original or (lambda event, _: event), is_private)
    if not SCRUBBING.holds:
        # Turn the SDK off. Its own integrations would keep sending, so it isn't enough that we
        # stop.
        sentry_sdk.get_client().close()


def _probe_scrubbers() -> bool:
    """Return whether a running client uses the scrubbers that were put in its options.

    If it does, a scrubber drops the probe event, so Sentry never receives it.
    """
    seen: list[object] = []
    event: Any = {"message": "django-pgjobs cannot scrub this SDK's events", "threads": {}}
    sentry_sdk.get_client().capture_event(event, hint={_ON_PROBE: seen.append})
    return bool(seen)


SCRUBBING: Final = Assumption(
    "sentry-sdk", "it would see hidden arguments and is turned off", _probe_scrubbers
)


def mark_private(event: Any, hint: Any) -> Any:
    """Mark an event for scrubbing. This is an event processor of the attempt's scope.

    Unlike a context variable, the scope also reaches the threads that a job starts.
    """
    hint[IS_PRIVATE] = True
    return event


def scrub(event: Any) -> None:
    """Remove an event's variables and free text. Classes, stacks, times and the job remain."""
    exceptions = event.get("exception", {}).get("values", [])
    for owner in (event, *exceptions, *event.get("threads", {}).get("values", [])):
        for frame in (owner.get("stacktrace") or {}).get("frames", []):
            frame.pop("vars", None)
    for exception in exceptions:
        exception["value"] = _FILTERED
    if event.keys() & {"message", "logentry"}:
        # Otherwise Sentry would group the messages of all jobs as one issue.
        source = event.get("tags", {}).get("job.name") or event.get("logger", "job")
        event["message"] = f"{_FILTERED} ({source})"
    for part in ("logentry", "extra", "user", "request", "fingerprint", "_meta"):
        event.pop(part, None)
    event["tags"] = _keep_keys(event.get("tags", {}), _OWN_TAGS)
    event["contexts"] = _keep_keys(event.get("contexts", {}), _OWN_CONTEXTS)
    if crumbs := event.get("breadcrumbs"):
        crumbs["values"] = [_keep_keys(crumb, _BREADCRUMB_KEYS) for crumb in crumbs["values"]]
    for span in (event["contexts"].get("trace", {}), *event.get("spans", [])):
        _scrub_span(span)


def _scrub_span(span: dict[str, Any]) -> None:
    span.pop("description", None)
    span.pop("tags", None)
    data = span.pop("data", None) or {}
    if data.get("messaging.system") == "django_pgjobs":
        span["data"] = {key: data[key] for key in data if key.startswith("messaging.")}


def _scrub_streamed_span(span: dict[str, Any]) -> None:
    data = span.get("attributes") or {}
    is_job = data.get("sentry.op") == "queue.process"
    kept_prefixes = ("sentry.", "messaging.") if is_job else "sentry."
    span["attributes"] = {key: data[key] for key in data if key.startswith(kept_prefixes)}
    if not is_job:
        span["name"] = _FILTERED


def _keep_keys(values: dict[str, Any], keys: tuple[str, ...]) -> dict[str, Any]:
    return {key: values[key] for key in keys if key in values}
