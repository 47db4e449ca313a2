"""LimitExhausted: the outcome with which a handler makes all jobs of a limit back off."""

from __future__ import annotations

from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Final

from ...outcomes import Snooze
from ...parsing import Duration, parse_retry_after, plain, short_repr
from .limits import Limit

_DEFAULT_DELAY: Final = timedelta(seconds=30)

#: No attempt is counted, so "Retry-After: 0" would otherwise cause a tight loop.
_SHORTEST_DELAY: Final = timedelta(seconds=1)

_RETRY_AFTER_TYPES: Final = (timedelta, datetime, int, float, Decimal, str, bytes, type(None))


class LimitExhausted(Snooze):
    """Block all jobs under a limit for a while, as after a 429, without counting the attempt.

    Args:
        limit: one of the job's limits, or its name. If it has keys, only the job's key is blocked.
        retry_after: a duration, a datetime, or the value of a ``Retry-After`` header. The wait is
            at least a second and at most an hour, and 30 seconds if the value is None or invalid.
    """

    def __init__(
        self, limit: Limit | str, retry_after: Duration | datetime | bytes | None = None
    ) -> None:
        if not isinstance(limit, Limit | str):
            raise TypeError(f"limit must be a Limit or its name, not {short_repr(limit)}.")
        retry_after = plain(retry_after)
        if isinstance(retry_after, bool) or not isinstance(retry_after, _RETRY_AFTER_TYPES):
            raise TypeError(
                "retry_after must be a duration, a datetime or the value of a Retry-After header, "
                f"not a {type(retry_after).__name__}."
            )
        delay = parse_retry_after(retry_after)
        super().__init__(_DEFAULT_DELAY if delay is None else max(delay, _SHORTEST_DELAY))
        self.limit_name: str = limit.name if isinstance(limit, Limit) else plain(limit)
        seconds = self.delay.total_seconds()
        self.args = (f"Limit {self.limit_name!r} is exhausted for {seconds:.4g} s.",)

    def __reduce__(self) -> tuple[Any, Any]:
        return type(self), (self.limit_name, self.delay)
