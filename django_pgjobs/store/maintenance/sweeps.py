"""The statement that lets one process a day sweep the files of large arguments."""

from __future__ import annotations

from datetime import timedelta

from ..execute import Executor, fetch_values


def claim_file_sweep(connection: Executor, *, every: timedelta) -> bool:
    """Record that a sweep begins and return True, unless one has begun within ``every``."""
    return bool(fetch_values(connection, "maintain/claim_file_sweep", {"every": every}))
