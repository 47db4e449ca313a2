"""The stack and log of a running job, as its page shows them."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from django.utils import timezone

from ...handler.inspections import Inspection, read_inspection
from ...models import ActiveJob
from ...monitoring.jobs.tracebacks import Frame, count_frames, own_frames

#: How long a worker keeps the stack and log up to date after the button was pressed.
INSPECT_FOR: Final = timedelta(minutes=5)


@dataclass(frozen=True, slots=True)
class HandlerState:
    """What a job's worker has reported about its handler.

    Attributes:
        inspection: None until the worker has answered.
        frames: The frames that are in the project's own code.
        count: The total number of frames.
        is_live: Whether the worker is still asked to report.
    """

    inspection: Inspection | None
    frames: list[Frame]
    count: int
    is_live: bool


def read_handler_state(job: ActiveJob) -> HandlerState | None:
    """Return the state of a running job's handler, or None if nobody has asked for it."""
    inspection = read_inspection(job)
    is_live = job.inspect_until is not None and job.inspect_until > timezone.now()
    if inspection is None and not is_live:
        return None
    stack = inspection.stack if inspection else ""
    return HandlerState(inspection, own_frames(stack), count_frames(stack), is_live)
