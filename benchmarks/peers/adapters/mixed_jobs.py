"""Our load in ``mixed``. In ``benchmarks.jobs``, its pool would affect the other benchmarks."""

from __future__ import annotations

from time import sleep

from django_pgjobs import job

from ..load import PROCESSES, naps
from ..probe import note_start


@job(pool="processes" if PROCESSES else "threads")
def occupy(*, sent_at: float | None = None) -> None:
    """Keep a slot busy. With ``sent_at``, only record how long the job waited."""
    if sent_at is not None:
        note_start(sent_at)
        return
    for seconds in naps():
        sleep(seconds)
