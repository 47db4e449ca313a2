"""A whole worker, with its threads, in the process of the test."""

from __future__ import annotations

import logging
import threading
from contextlib import contextmanager
from datetime import timedelta

import pytest

from django_pgjobs import signals
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.worker import Worker
from tests.fixtures.workers import PATIENCE, wait_until

MOMENT = timedelta(seconds=0.2)


@pytest.fixture
def worker(connection, settings, caplog):
    """Return a context manager that runs a worker in this process."""
    caplog.set_level(logging.INFO, "django_pgjobs.worker")
    settings.PGJOBS = dict.fromkeys(["POLL_INTERVAL", "TIMEOUT_GRACE", "SHUTDOWN_TIMEOUT"], MOMENT)

    @contextmanager
    def run():
        options = WorkerOptions(
            queues={"default": 1},
            is_strict=False,
            concurrency=4,
            async_concurrency=1,
            settings=get_settings(),
        )
        running = Worker(options, registry)
        thread = threading.Thread(target=running.run)
        thread.start()
        try:
            yield running
        finally:
            running.stop()
            thread.join(PATIENCE)

    return run


@pytest.fixture
def heard():
    """Return the signals that have ended attempts, with their outcome and ``will_retry``."""
    found = []

    def receive(signal, outcome, will_retry, **named):
        found.append(
            ("failed" if signal is signals.job_failed else "finished", outcome, will_retry)
        )

    signals.job_finished.connect(receive)
    signals.job_failed.connect(receive)
    yield found
    signals.job_finished.disconnect(receive)
    signals.job_failed.disconnect(receive)


def wait_for_all():
    wait_until(lambda: not ActiveJob.objects.exists(), "all jobs have finished")


def die():
    raise ValueError("for a test")
