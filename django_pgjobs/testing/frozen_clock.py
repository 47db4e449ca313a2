"""Follow time-machine and freezegun: give the package's statements Python's time.

Statements read the server's clock, which no library can freeze. While a test controls Python's
clock, each reading is replaced with a parameter. The project's own queries are left alone.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from ..store.cached_plans import without_function_call
from ..store.ddl import read_functions
from ..utils.clock_lead import clock_lead

_SERVER_CLOCK: Final = re.compile(r"\b(?:statement|clock)_timestamp\(\)")

#: Circuit breakers and retry budgets order their events by time, so they need a clock that moves.
_BREAKER_STATEMENT: Final = re.compile(r"\boutcome_counts\b|\bretry_at\b|\bbreakers\.changed_at\b")

#: This SQL function reads the clock to decide whether a delayed job holds up its group.
_NEXT_OF_GROUP: Final = re.compile(r"(?:LATERAL )?pgjobs_next_of_group\(([^()]*)\)")

#: How much a clock that ticks may differ from the duration that a test has moved it by.
_TOLERANCE: Final = timedelta(minutes=1)

#: Has an item while ``run_jobs`` has moved a clock that the test doesn't control.
_own_travels: Final[list[None]] = []


@contextmanager
def unfollowed() -> Iterator[None]:
    """Keep the server's clock in the block, although time-machine has moved Python's."""
    _own_travels.append(None)
    try:
        yield
    finally:
        _own_travels.pop()


def is_frozen() -> bool:
    """Return whether time-machine or freezegun controls Python's clock, which may still tick."""
    if _own_travels:
        return False
    time_machine = sys.modules.get("time_machine")
    freezegun = sys.modules.get("freezegun.api")
    if time_machine is not None and time_machine.escape_hatch.is_travelling():
        return True
    return freezegun is not None and bool(freezegun.freeze_factories)


def on_frozen_clock(sql: str, params: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
    """Return a statement and its parameters, with Python's time if that is frozen.

    This also restarts the ``stopwatch``, which measures from the latest statement.
    """
    now = datetime.now(UTC) - (clock_lead.duration or timedelta(0))
    stopwatch.restart(now)
    if not is_frozen() or _BREAKER_STATEMENT.search(sql):
        return sql, params
    return _with_clock_parameter(sql), {**params, "frozen_now": now.isoformat()}


def _with_clock_parameter(sql: str) -> str:
    """Replace each reading of the server's clock with the parameter ``frozen_now``.

    A call of a cached plan or of ``pgjobs_next_of_group`` is first replaced with its body, which
    may read the clock too.
    """
    sql = without_function_call(sql)
    inlined = _NEXT_OF_GROUP.sub(
        lambda call: f"LATERAL ({_read_next_of_group().replace('group_gate', call[1])})", sql
    )
    return _SERVER_CLOCK.sub("(%(frozen_now)s::timestamptz)", inlined)


def _read_next_of_group() -> str:
    """Return the body of the SQL function ``pgjobs_next_of_group``."""
    return read_functions()["pgjobs_next_of_group"].split("$$")[1]


class Stopwatch:
    """Notices a test that moves its frozen clock and calls ``advance`` for the same time span.

    Attributes:
        started_at: Python's time at the package's last statement.
        advanced: What ``advance`` has added since then.
    """

    def __init__(self) -> None:
        self.started_at = datetime.now(UTC)
        self.advanced = timedelta(0)

    def restart(self, now: datetime, advanced: timedelta = timedelta(0)) -> None:
        """Measure from ``now``."""
        self.started_at = now
        self.advanced = advanced

    def find_double_counted(self, more: timedelta = timedelta(0)) -> timedelta:
        """Return the time that both the frozen clock and ``advance`` have added, or zero.

        ``more`` is what the current call of ``advance`` is about to add.
        """
        moved = datetime.now(UTC) - self.started_at
        advanced = self.advanced + more
        is_same_span = abs(moved - advanced) < min(advanced / 2, _TOLERANCE)
        if is_frozen() and is_same_span:
            return min(moved, advanced)
        return timedelta(0)


stopwatch: Final = Stopwatch()
