"""Keep the arguments of a job that encrypts them out of Sentry's events.

Searching for their values isn't enough: a message may have a truncated or transformed copy. So
everything that the project's code can put a value in is withheld.
"""

from __future__ import annotations

from typing import Any, Final

_FILTERED: Final = "[Filtered]"

_OWN_CONTEXTS: Final = ("trace", "runtime", "job")
_OWN_TAGS: Final = ("job.name", "job.queue", "job.tenant")
_OF_BREADCRUMB: Final = ("type", "category", "level", "timestamp")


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
        event["message"] = f"{_FILTERED} ({event.get('tags', {}).get('job.name', 'job')})"
    for part in ("logentry", "extra", "user", "request", "fingerprint"):
        event.pop(part, None)
    event["tags"] = _only(event.get("tags", {}), _OWN_TAGS)
    event["contexts"] = _only(event.get("contexts", {}), _OWN_CONTEXTS)
    if crumbs := event.get("breadcrumbs"):
        crumbs["values"] = [_only(one, _OF_BREADCRUMB) for one in crumbs["values"]]
    for span in (event["contexts"].get("trace", {}), *event.get("spans", [])):
        _scrub_span(span)


def _scrub_span(span: dict[str, Any]) -> None:
    span.pop("description", None)
    span.pop("tags", None)
    data = span.pop("data", None) or {}
    if data.get("messaging.system") == "django_pgjobs":
        span["data"] = {key: data[key] for key in data if key.startswith("messaging.")}


def _only(values: dict[str, Any], keys: tuple[str, ...]) -> dict[str, Any]:
    return {key: values[key] for key in keys if key in values}
