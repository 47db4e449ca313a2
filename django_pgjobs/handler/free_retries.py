"""Free retries: count the retries that use no attempt, to limit them or to slow them down.

A job gets one when a failure isn't its fault, as after a database outage or during a deploy.
The counts are in the job's meta, by cause. A handler's snooze, a wait or a redrive clears them.
docs/reference/retries.md lists every such retry.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from ..schema.job_meta import OUTAGES, read_meta_entry
from ..states import FREE_SHUTDOWNS

if TYPE_CHECKING:
    from .context import JobContext

#: The cause when a worker shuts down. The reaper's statement ``reap_leases`` counts it too. Unlike
#: the other causes with a limit, its count restarts when the job makes progress.
SHUTDOWN: Final = "shutdown"

#: The cause when an argument can't be rebuilt from its annotation.
UNBUILT: Final = "unbuilt"

#: The cause when a chunk fails again before its samples have run. See chunk_splits.py.
UNSAMPLED: Final = "unsampled"

#: The number of free retries for each cause. Further retries use an attempt.
_LIMITS: Final = {
    # A database outage during the attempt. Few are needed: an outage interrupts a job once,
    # because nothing is claimed until it is over.
    "interrupted": 5,
    # The job got no connection. Many are needed: while only new connections are refused, workers
    # go on claiming.
    "refused": 100,
    # The job needs a migration that hasn't been applied.
    "unmigrated": 25,
    UNBUILT: 25,
    UNSAMPLED: 10,
    SHUTDOWN: FREE_SHUTDOWNS,
}


@dataclass(frozen=True, slots=True)
class FreeRetry:
    """A job's next free retry.

    Attributes:
        number: Its number among those with the same cause, starting at 1.
        counts: The job's updated counts by cause, as JSON, to store with the attempt's outcome.
        is_allowed: Whether it is within the limit for its cause.
    """

    number: int
    counts: str
    is_allowed: bool


def next_free_retry(context: JobContext, cause: str) -> FreeRetry:
    """Return the job's next free retry for this cause. The caller stores its ``counts``."""
    # Despite its name, this entry has the counts of all causes.
    counts = dict(read_meta_entry(context._meta, OUTAGES, {}))
    has_advanced = context._has_saved_progress  # noqa: SLF001
    if has_advanced and cause not in _LIMITS:
        # The count of such a cause only slows the retries down, so progress starts all over.
        counts = {}
    elif has_advanced and cause == SHUTDOWN:
        counts.pop(cause, None)
    number = counts.get(cause, 0) + 1
    counts[cause] = number
    # A cause without a limit is always allowed.
    limit = _LIMITS.get(cause, number)
    return FreeRetry(number=number, counts=json.dumps(counts), is_allowed=number <= limit)


def minimum_retry_delay(
    number: int,
    *,
    after: int = 10,
    base: timedelta = timedelta(seconds=1),
    cap: timedelta = timedelta(minutes=10),
) -> timedelta:
    """Return the minimum delay of the retry with this ``number``.

    The first ``after`` retries have none. Then ``base`` is doubled for each, up to ``cap``.
    """
    if number <= after:
        return timedelta(0)
    doublings = min(number - after, 20)
    return min(min(base, cap) * (1 << doublings), cap)
