"""Typical run times of jobs, from the last day of the history or, for rare jobs, all of it."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from ...conf import get_connection
from ...store.monitoring.jobs import UsualTime, read_usual_times

_RECENT: Final = timedelta(days=1)

#: The smallest sample that gives a typical run time.
_ENOUGH: Final = 10


def find_usual_times(names: set[str], *, most: int = 100) -> dict[str, UsualTime]:
    """Return the typical run time for each job name, from its ``most`` newest finished jobs."""
    connection = get_connection()
    recent = read_usual_times(connection, names, most=most, within=_RECENT)
    rare = names - {name for name, usual in recent.items() if usual.jobs >= _ENOUGH}
    return recent | read_usual_times(connection, rare, most=most, within=None)
