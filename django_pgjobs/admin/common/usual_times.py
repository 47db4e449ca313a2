"""Usual run times of jobs: from the last day of the history, or from all of it for rare ones."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import Final

from ...store.bundles import Bundle
from ...store.monitoring.state import UsualTime, read_usual_times

_RECENT: Final = timedelta(days=1)

#: Fewer jobs do not tell what is usual.
_ENOUGH: Final = 10


def add_usual_times(
    bundle: Bundle, names: set[str], *, most: int = 100
) -> Callable[[], dict[str, UsualTime]]:
    """Add the read to a bundle; return a getter of the times by name.

    Args:
        bundle: of other reads.
        names: of jobs.
        most: finished jobs of each name to look at, the newest.
    """
    recent = bundle.add(read_usual_times, names, most=most, within=_RECENT)

    def result() -> dict[str, UsualTime]:
        rare = names - {name for name, usual in recent().items() if usual.jobs >= _ENOUGH}
        return recent() | bundle.add(read_usual_times, rare, most=most, within=None)()

    return result
