"""Run a workflow until it waits."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob
from django_pgjobs.outcomes import Suspended
from django_pgjobs.states import Outcome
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
