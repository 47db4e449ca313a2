"""How far Python's clock is ahead of the database's. That is zero, except in ``run_jobs()``."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Final


class ClockLead:
    """Translates the fixed times that a caller passes. testing/workflow_clock.py sets it.

    Attributes:
        duration: The lead, or None if it can't be told which clock a fixed time refers to.
    """

    duration: timedelta | None = timedelta(0)

    def to_database_time(self, instant: datetime) -> datetime:
        """Return what the database's clock shows when Python's shows ``instant``."""
        if self.duration is None:
            raise ModuleNotFoundError(
                f"After advance(), the fixed time {instant} needs a clock that has moved too. Run "
                "`pip install time-machine`, and run_jobs() will move it for this workflow.",
                name="time_machine",
            )
        return instant - self.duration if self.duration else instant

    def to_python_time(self, instant: datetime | None) -> datetime | None:
        """Reverse ``to_database_time``, to get the time that the caller has passed."""
        return instant + self.duration if instant and self.duration else instant


clock_lead: Final = ClockLead()
