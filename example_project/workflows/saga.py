"""A saga: undo the earlier steps when a later one fails for good."""

from __future__ import annotations

from django_pgjobs import JobContext, job

from .services import ApiError, call_api


@job
def book_trip(context: JobContext, *, trip_id: int) -> None:
    """Book a hotel and a flight, or neither."""
    booking = context.step("hotel", lambda: call_api("book hotel", trip_id))
    try:
        context.step("flight", lambda: call_api("book flight", trip_id), max_attempts=3)
    except ApiError:
        context.step("undo hotel", lambda: call_api("cancel hotel", booking))
        raise
