"""Which retries and events expire."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.finish import expiry
from django_pgjobs.store.maintenance import upkeep
from tests import factories
from tests.factories import pending_job, running_job
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, PAST, ids, select

pytestmark = pytest.mark.django_db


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


def test_a_job_that_waits_is_superseded_or_is_an_event_is_no_late_retry():
    rows.add_step(overdue_job("failed").id, kind="sleep")
    overdue_job("failed", meta={"former_key": "k"})
    overdue_job("failed", meta={"data": {"pgjobs_max_age": 0}})
    without_checkpoint = overdue_job("failed")
    rows.insert("job_cursors", job_id=without_checkpoint.id, fence_token=1)

    assert expiry.expire_retries(connection, limit=10) == [without_checkpoint.id]


def test_a_requeue_or_snooze_is_a_retry_only_after_an_error():
    overdue_job("snoozed", "released")
    retries = [overdue_job("snoozed", meta={"outages": {"shutdown": 1}})]
    for outcome in ("released", "snoozed"):
        retries.append(job := overdue_job())
        factories.JobAttemptFactory(job_id=job.id, outcome=outcome, error_class="OSError")

    assert sorted(expiry.expire_retries(connection, limit=10)) == ids(retries)


def test_a_late_event_is_dead_and_a_late_retry_is_cancelled():
    retry = overdue_job("failed")
    event = overdue_job("failed", meta={"data": {"pgjobs_max_age": 60}})
    overdue_job(meta={"data": {"pgjobs_max_age": "soon"}})

    for events in (False, True):
        expiry.expire_retries(connection, limit=10, events=events)

    ended = dict(select("id, status", "jobs_completed"))
    assert ended == {retry.id: "cancelled", event.id: "dead"}


def test_only_a_waiting_retry_is_marked_and_it_keeps_its_meta():
    retry = overdue_job("snoozed", "failed", meta={"tags": ["a"]})
    others = [overdue_job("snoozed"), running_job(attempt=2, expires_at=PAST)]

    expiry.mark_retries(connection, ids([retry, *others]))

    retry.refresh_from_db()
    assert retry.meta == {"tags": ["a"], "expiring_claim": 2}
    assert select("id", "jobs_active", "meta IS NULL") == ids(others)
