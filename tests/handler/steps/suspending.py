"""Run a workflow until it waits or ends."""

from __future__ import annotations

from threading import Event

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.outcomes import Suspended
from django_pgjobs.states import Outcome
from django_pgjobs.testing import advance, run_jobs
from tests.worker.resuming import begin


def status(job) -> str:
    return ActiveJob.objects.get(pk=job.id).status


def suspend(worker, wait, between=lambda: None) -> None:
    """Run an attempt up to a wait, and call ``between`` before its outcome is recorded."""
    claimed, context = begin(worker)
    with pytest.raises(Suspended) as raised:
        wait(context)
    between()
    worker.fail(claimed, outcome=Outcome.SNOOZED, delay=raised.value.delay)


def begin_deploy(context) -> None:
    """Tell a running attempt that its worker is shutting down."""
    context._stopping = Event()
    context._stopping.set()


def run_to_end() -> None:
    """Run all jobs through a few retries and waits."""
    for _ in range(4):
        run_jobs(raise_errors=False)
        advance("1h")


def last_error(job) -> str:
    return CompletedJob.objects.get(pk=job.id).error_message
