"""Give up on a job that keeps hitting ``DEFAULT_TIMEOUT``.

A job that needs a little more than the default hour would otherwise be killed in each of its 25
attempts, and repeat the first hour's effects every time. So a job that has chosen neither its
timeout nor its attempts is dead once those timeouts have cost it three hours. Saving a cursor or a
step starts the count over, because the next attempt then does other work.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from math import ceil
from typing import Final

from ....conf import get_settings
from ....handler.errors import MAX_MESSAGE, storable
from ....schema.job_meta import OUTAGES, read_meta_entry
from ....states import Outcome
from ....store.finish.finishing import UnsuccessfulEnding
from ...attempts import Attempt

#: The key of the count, which is stored beside those of the job's free retries. So a snooze, a
#: wait or a redrive clears it too.
_TIMEOUTS: Final = "timeout"

#: Both must be reached. With a short default timeout, a slow spell causes many timeouts in a row.
_MAX_TIMEOUTS: Final = 3
_MAX_LOST_TIME: Final = timedelta(hours=3)


def limit_default_timeouts(attempt: Attempt, ending: UnsuccessfulEnding) -> UnsuccessfulEnding:
    """Return a failure with its updated count of timeouts, and without a retry after too many."""
    if ending.outcome not in {Outcome.FAILED, Outcome.TIMEOUT}:
        return ending
    if (max_timeouts := _max_timeouts(attempt)) is None:
        return ending
    context = attempt.context
    stored = read_meta_entry(context._meta, OUTAGES, {})
    counts = json.loads(ending.outages) if ending.outages else dict(stored)
    timeouts = 0 if context._has_saved_progress else stored.get(_TIMEOUTS, 0)  # noqa: SLF001
    if ending.outcome is Outcome.TIMEOUT:
        timeouts += 1
    if timeouts == counts.get(_TIMEOUTS, 0):
        return ending
    ending = replace(ending, outages=json.dumps(counts | {_TIMEOUTS: timeouts}))
    # A timeout that uses no attempt, as behind an open circuit breaker, isn't the job's fault.
    if min(timeouts, context.attempt) < max_timeouts:
        return ending
    message = (
        f"{ending.error_message} The job is not retried, because it has timed out {timeouts} "
        "times without saving a cursor or a step."
    )
    return replace(ending, may_retry=False, error_message=storable(message.strip(), MAX_MESSAGE))


def _max_timeouts(attempt: Attempt) -> int | None:
    """Return at which timeout the job is dead, or None if it has chosen its own limits."""
    definition = attempt.definition
    if definition is None or definition.timeout or definition.max_attempts:
        return None
    timeout = definition.effective_timeout
    if timeout is None or attempt.context.max_attempts != get_settings().default_max_attempts:
        return None
    return max(_MAX_TIMEOUTS, ceil(_MAX_LOST_TIME / timeout))
