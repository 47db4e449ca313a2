"""Advancing time for jobs."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions import pause
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


def test_every_timestamp_moves_by_the_duration():
    job = factories.running_job(expires_at=factories.server_now())
    before = {**vars(job)}

    advance("2h")

    job.refresh_from_db()
    for name in ("created_at", "scheduled_at", "expires_at", "started_at", "locked_at"):
        assert before[name] - getattr(job, name) == timedelta(hours=2), name
    assert before["lease_expires"] - job.lease_expires == timedelta(hours=2)


def test_history_gets_older_too():
    job = factories.dead_job()

    advance(timedelta(days=3))

    finished = CompletedJob.objects.get()
    assert job.completed_at - finished.completed_at == timedelta(days=3)
    attempts = ActiveJob.objects.history_of(job.id).attempts
    assert attempts[-1].finished_at == finished.completed_at


@pytest.mark.parametrize("duration", [5400, "90 mins", "1h30m"])
def test_a_duration_may_be_seconds_or_text(duration):
    job = factories.pending_job()

    advance(duration)

    assert job.created_at - ActiveJob.objects.get().created_at == timedelta(minutes=90)


@pytest.mark.parametrize(
    "value", ["", "2 months", "-2h", "0s", True, None, timedelta(0)], ids=repr
)
def test_an_invalid_duration_is_rejected(value):
    with pytest.raises(ValueError, match=re.escape(repr(value))):
        advance(value)


def test_a_pause_expires(db):
    pause(None, "default", until=timezone.now() + timedelta(hours=1))
    noop.enqueue()
    assert run_jobs() == []

    advance("2h")

    assert len(run_jobs()) == 1
