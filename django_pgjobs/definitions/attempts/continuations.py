"""Continuations: a retry that another framework counts, as Celery does for ``self.retry()``."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from ...outcomes import Snooze


class Continuation(Snooze):
    """Run the job again with other arguments. Records ``error``, but doesn't count the attempt.

    Args:
        payload: The new arguments, encoded and encrypted as for an enqueue.
        max_attempts: Replaces the job's own.
    """

    def __init__(
        self, delay: timedelta, *, error: BaseException, payload: str, max_attempts: int
    ) -> None:
        super().__init__(delay)
        self.error = error
        self.payload = payload
        self.max_attempts = max_attempts

    def __reduce__(self) -> Any:
        return Snooze, (self.delay,)
