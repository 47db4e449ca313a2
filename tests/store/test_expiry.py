"""Which retries and events expire."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import expiry
from django_pgjobs.store.maintenance import upkeep
from tests import factories
from tests.factories import pending_job, running_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, PAST

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _retries_expire(settings):
    settings.PGJOBS = {"RETRY_AFTER_EXPIRY": False}


def overdue_job(*outcomes, **fields):
    job = pending_job(started_at=PAST, expires_at=PAST, claims=len(outcomes), **fields)
    for number, outcome in enumerate(outcomes, 1):
        factories.JobAttemptFactory(job_id=job.id, claim=number, outcome=outcome)
    return job


def test_only_a_jobs_latest_attempt_since_its_redrive_makes_it_a_retry():
    retry = overdue_job("snoozed", "failed")
    overdue_job("failed", "snoozed")
    overdue_job("failed", generation=1)

    assert expiry.expire_retries(connection, limit=10) == [retry.id]


def test_only_its_own_steps_decide_whether_a_workflow_starts_over():
    retry, advanced = overdue_job("snoozed"), overdue_job("failed")
    rows.add_step(retry.id, kind="step", error="no")
    rows.add_step(advanced.id, kind="step", result="1")
    overdue_job("snoozed")

    assert expiry.expire_retries(connection, limit=10) == [retry.id]


def test_waiting_events_past_their_maximum_age_end_oldest_first():
    meta = {"data": {"pgjobs_max_age": 60}}
    running_job(meta=meta, expires_at=PAST - HOUR)
    jobs = [pending_job(meta=meta, expires_at=time) for time in (PAST, PAST + HOUR, FUTURE)]

    assert upkeep.expire_jobs(connection, limit=10) == []
    assert expiry.expire_retries(connection, limit=1, events=True) == [jobs[0].id]
    assert expiry.expire_retries(connection, limit=10, events=True) == [jobs[1].id]
