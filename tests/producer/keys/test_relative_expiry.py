"""When a replace moves a job, an expiry that is a duration moves too, and a deadline stays."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import enqueue_many, operations
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)
DEADLINE = datetime(2100, 1, 1, tzinfo=UTC)


@pytest.fixture
def remind(declare):
    @declare(unique_by=[])
    def remind(): ...

    return remind.using(replace=True)


def test_a_postponed_reminder_runs(remind):
    remind.using(delay="1 day", expires=HOUR).enqueue()
    remind.using(delay="3 days").enqueue()
    advance("3 days")

    assert len(run_jobs()) == 1


@pytest.mark.parametrize("in_bulk", [False, True])
@pytest.mark.parametrize(
    "expiries", [[HOUR], [DEADLINE], [HOUR, DEADLINE], [DEADLINE, HOUR], [5 * HOUR, HOUR]]
)
def test_the_last_expires_decides(remind, expiries, in_bulk):
    requests = [remind.using(delay="1 day", expires=expires).prepare() for expires in expiries]
    for call in [requests] if in_bulk else [[request] for request in requests]:
        enqueue_many(call)

    for delay in ("3 days", "2 hours"):
        remind.using(delay=delay).enqueue()

        row = ActiveJob.objects.get()
        assert row.expires_at == (row.scheduled_at + HOUR if expiries[-1] == HOUR else DEADLINE)


def test_an_expiry_that_a_redrive_has_removed_stays_away(remind):
    job = remind.using(expires=HOUR).enqueue()
    job.cancel()
    operations.redrive(job)

    remind.using(delay="1 day").enqueue()

    assert ActiveJob.objects.get().expires_at is None


def test_the_expiry_of_a_schedules_run_moves_too(declare):
    @declare(unique_by=[])
    def remind(): ...

    @declare
    def report(): ...

    for job in (remind, report):
        schedule = operations.put_schedule(job, name=job.name, every=24 * HOUR, expires=HOUR)
        operations.run_schedule(schedule.pk)

    remind.using(replace=True, delay="1 day").enqueue()

    row = ActiveJob.objects.get(job_name=remind.name)
    assert row.expires_at == row.scheduled_at + HOUR
    assert "expires_in" not in ActiveJob.objects.get(job_name=report.name).meta
