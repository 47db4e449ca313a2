"""Maintenance services for tests to run."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from datetime import timedelta

from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.maintenance.service import Report

LEASE = timedelta(minutes=5)
EXPIRED = timedelta(seconds=1)


@dataclass
class Recording:
    """A service that counts its runs."""

    name: str = "recording"
    interval: timedelta = timedelta(0)
    reports: list[Report | Exception] = field(default_factory=list)
    runs: int = 0
    has_run: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(0))

    def run_once(self, connection, *, batch_size):
        self.runs += 1
        self.has_run.release()
        report = self.reports.pop(0) if self.reports else Report()
        if isinstance(report, Exception):
            raise report
        return report


def make_reaper(lease: timedelta = LEASE) -> Reaper:
    return Reaper(
        lease=lease,
        interval=timedelta(hours=1),
        backoff_base=timedelta(seconds=1),
        backoff_cap=timedelta(minutes=1),
    )
