"""A job's output as server-sent events.

A browser reconnects whenever a stream ends, and sends the id of the last event that it has got.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator
from dataclasses import asdict
from typing import Final

from django.db import Error

from ...exceptions import JobNotFound, ShardUnavailable
from .following import is_outage
from .output import JobOutput

#: The id of the event that ends the stream for good, because the job has finished or is gone.
END: Final = "end"


def stream_events(outputs: Iterator[JobOutput]) -> Iterator[str]:
    """Yield an event for each ``JobOutput`` that following a job yields."""
    try:
        yield from map(_format_event, outputs)
    except (JobNotFound, ShardUnavailable, Error) as error:
        yield _format_ending(error)


async def astream_events(outputs: AsyncIterator[JobOutput]) -> AsyncIterator[str]:
    """Async version of ``stream_events``."""
    try:
        async for output in outputs:
            yield _format_event(output)
    except (JobNotFound, ShardUnavailable, Error) as error:
        yield _format_ending(error)


def _format_event(output: JobOutput) -> str:
    event_id = END if output.is_finished else output.position
    return f"id: {event_id}\nretry: 1000\ndata: {json.dumps(asdict(output))}\n\n"


def _format_ending(error: Exception) -> str:
    if isinstance(error, JobNotFound):
        return f"event: gone\nid: {END}\ndata: null\n\n"
    if is_outage(error):
        # End the stream normally, so that the browser reconnects. After an HTTP error it never
        # would.
        return "retry: 1000\n\n"
    raise error
