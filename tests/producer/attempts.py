"""Attempts that stay open while a test acts."""

from __future__ import annotations

from contextlib import contextmanager

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing.worker import InlineWorker


@contextmanager
def running(*, crashes=False):
    """Claim the next job. Its handler is called after the block, unless its worker ``crashes``."""
    worker = InlineWorker(get_settings(), registry)
    try:
        worker.maintain()
        attempt = worker.claim()
        worker.install_relay(attempt)
        # Otherwise replace would wait, to see whether the job really starts.
        ActiveJob.objects.filter(pk=attempt.job.id).update(locked_at="2020-01-01T00:00Z")
        yield
        if crashes:
            worker.abandon(attempt)
        else:
            worker.finish(worker.execute(attempt))
    finally:
        worker.close()
