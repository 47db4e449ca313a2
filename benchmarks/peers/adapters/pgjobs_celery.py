"""``celery worker`` with our transport and result backend, and otherwise Celery's defaults."""

from __future__ import annotations

import os
import sys
from time import sleep

import django
from celery import Celery

from ..probe import RUN_TIME, note_start
from .driving import drive
from .pgjobs import PgJobs

app = Celery("benchmarks")
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    result_backend="django_pgjobs.celery:ResultBackend",
)


@app.task(name="stamp")
def stamp(sent_at: float) -> None:
    """Record how long the task waited."""
    note_start(sent_at)
    sleep(RUN_TIME)


class CeleryWorker(PgJobs):
    """The actions that ``steady`` needs, with a Celery task instead of a job."""

    def work(self) -> None:
        """Replace this process with a worker that has four children."""
        arguments = ["-A", f"{__package__}.pgjobs_celery", "worker", "--concurrency=4"]
        os.execv(sys.executable, [sys.executable, "-m", "celery", *arguments])  # noqa: S606

    def stamp(self, sent_at: float) -> None:
        """Send in autocommit."""
        stamp.delay(sent_at)


if __name__ == "__main__":
    django.setup()
    drive(CeleryWorker())
