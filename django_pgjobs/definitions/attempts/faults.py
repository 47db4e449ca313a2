"""Marks on the outbox's errors that say what is to blame.

The errors aren't wrapped, because signal receivers and error groups go by their classes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from ...exceptions import EventRefused
from ...schema.faults import Fault

_MARK: Final = "_pgjobs_fault"

#: The most attempts that an event gets while it waits for a fix.
_ATTEMPTS_AT_MOST: Final = 1_000


def find_fault(error: BaseException) -> Fault | None:
    """Return what an error was blamed on, if anything."""
    if isinstance(error, EventRefused) and not error.is_outage:
        return Fault.EVENT
    return vars(error).get(_MARK)


def blame(error: BaseException, fault: Fault) -> None:
    """Mark an error, unless code closer to its cause has already marked it."""
    vars(error).setdefault(_MARK, fault)


@contextmanager
def blaming(fault: Fault) -> Iterator[None]:
    """Mark any error of a block that doesn't contact the target."""
    try:
        yield
    except Exception as error:
        blame(error, fault)
        raise


def extended_attempts(error: BaseException, *, max_attempts: int) -> int | None:
    """Return ``max_attempts`` plus one if the event waits for a fix of its setup or topic.

    No circuit breaker protects such an event. Its failures must count, or the health check
    wouldn't report them, so each adds an attempt. The event keeps all the attempts that it had
    left, because an outage during the wait can cost a few.
    """
    awaits_fix = find_fault(error) in {Fault.SETUP, Fault.TOPIC}
    if awaits_fix and 1 < max_attempts < _ATTEMPTS_AT_MOST:
        return max_attempts + 1
    return None
