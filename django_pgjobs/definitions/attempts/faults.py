"""Marks on the outbox's errors that say what is to blame.

The errors aren't wrapped, because signal receivers and error groups go by their classes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from ...exceptions import EventRefused
from ...states import Fault

_MARK: Final = "_pgjobs_fault"


def fault_of(error: BaseException) -> Fault | None:
    """Return what an error was blamed on, if anything."""
    if isinstance(error, EventRefused) and not error.is_outage:
        return Fault.EVENT
    return vars(error).get(_MARK)


def blame(error: BaseException, fault: Fault) -> None:
    """Mark an error, unless code closer to its cause has done so."""
    vars(error).setdefault(_MARK, fault)


@contextmanager
def blaming_the_site() -> Iterator[None]:
    """Mark any error of a block that doesn't contact the target."""
    try:
        yield
    except Exception as error:
        blame(error, Fault.SITE)
        raise
