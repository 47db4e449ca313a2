"""Start and lose the attempts of a job that saves its position."""

from __future__ import annotations

from datetime import timedelta
from threading import Event

from django_pgjobs.models import ActiveJob
from django_pgjobs.worker.attempts import build_context
from tests import factories
from tests.store import calls


def begin(worker):
    """Start the next attempt; return it with its context."""
    (job,) = worker.begin()
    return job, build_context(job, worker.name, Event())


def lose(connection) -> None:
    """Let every lease expire, and make the jobs pending again."""
    ActiveJob.objects.update(lease_expires=factories.server_now() - timedelta(minutes=1))
    calls.reap(connection, backoff_base=timedelta(0), backoff_cap=timedelta(0))
    ActiveJob.objects.update(status="pending")
