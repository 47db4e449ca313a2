"""Record on an outbox delivery error what caused it, such as the event, its topic or a setting.

The *outbox* delivers events to a *target*, such as a message broker or a webhook. A ``Fault`` is
the cause of a failed delivery. It is stored as an attribute of the exception. The exception isn't
wrapped, because signal receivers and error groups depend on its original class.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from ..exceptions import EventRefused
from ..outcomes import ERRORS_AND_OUTCOMES
from ..schema.faults import Fault

_MARK: Final = "_pgjobs_fault"

#: The most attempts that an event gets while it waits for someone to fix the configuration.
_ATTEMPTS_AT_MOST: Final = 1_000


def find_fault(error: BaseException) -> Fault | None:
    """Return the cause that was recorded on an error, if any."""
    if isinstance(error, EventRefused) and not error.is_outage:
        return Fault.EVENT
    return vars(error).get(_MARK)


def blame(error: BaseException, fault: Fault) -> None:
    """Record an error's cause, unless code closer to that cause has already recorded one."""
    vars(error).setdefault(_MARK, fault)


@contextmanager
def blaming(fault: Fault) -> Iterator[None]:
    """Attribute any error in the block to ``fault``.

    Use it only around code that doesn't contact the target, so that an outage isn't misattributed.
    """
    try:
        yield
    except ERRORS_AND_OUTCOMES as error:
        blame(error, fault)
        raise


def extended_attempts(error: BaseException, *, max_attempts: int) -> int | None:
    """Return ``max_attempts`` plus one if the site or the topic is misconfigured, and else None.

    The event should be retried until someone fixes the configuration, and no circuit breaker holds
    it back meanwhile. The health check reports only failures that count as attempts, so this one
    is counted, and ``max_attempts`` is raised to make up for it. The event thus keeps all its
    remaining attempts, because a real outage during the wait can cost a few.
    """
    awaits_fix = find_fault(error) in {Fault.SETUP, Fault.TOPIC}
    # max_attempts=1 asks for no retries, so it is never raised.
    if awaits_fix and 1 < max_attempts < _ATTEMPTS_AT_MOST:
        return max_attempts + 1
    return None
