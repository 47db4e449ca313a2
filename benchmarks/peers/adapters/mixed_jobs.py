"""Our load in ``mixed``. In ``benchmarks.jobs``, its pool would affect the other benchmarks."""

from __future__ import annotations

from time import sleep

from django_pgjobs import job

from ..load import PROCESSES, naps


@job(pool="processes" if PROCESSES else "threads")
def occupy() -> None:
    """Keep a slot busy."""
    for seconds in naps():
        sleep(seconds)
