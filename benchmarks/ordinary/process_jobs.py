"""The ordinary site's job for the process pool, which some cases don't declare."""

from __future__ import annotations

from django_pgjobs import job


@job(pool="processes")
def in_process(number: int) -> None:
    """Do nothing, in a child process."""
