"""Jobs that get their row only after an attempt has run elsewhere."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import CompletedJob
from django_pgjobs.store.finish.finishing import Success, adopt_job, record_job
from tests import factories
from tests.factories import WORKER
from tests.store import rows
from tests.store.rows import OTHER, PAST, select

pytestmark = pytest.mark.django_db

TIMES = "created_at, scheduled_at, started_at, locked_at"


def test_a_success_goes_straight_to_the_history():
    fields = {"tenant_id": 7, "priority": 4, "payload_version": 2, "max_attempts": 5}
    new = rows.new_job(queue="mail", payload='{"a": 1}', meta='{"b": 2}', **fields)

    record_job(connection, new, Success(OTHER, 0, "8", "Paid."), worker_id=WORKER, began_at=PAST)

    job = CompletedJob.objects.get(id=OTHER, job_name=new.job_name, queue_name="mail", **fields)
    assert (job.payload, job.meta, job.idempotency_key) == ({"a": 1}, {"b": 2}, "k")
    assert (job.status, job.result, job.log, job.locked_by) == ("completed", 8, "Paid.", WORKER)
    assert (job.attempt, job.claims, job.generation) == (1, 1, 0)
    assert select(TIMES, "jobs_completed", "completed_at > locked_at") == [(PAST,) * 4]


def test_an_adopted_job_has_used_its_first_attempt():
    job, other = factories.pending_jobs(2)

    token = adopt_job(connection, job.id, worker_id=WORKER, began_at=PAST)

    job.refresh_from_db()
    assert (job.attempt, job.claims, job.locked_by, job.fence_token) == (1, 1, WORKER, token)
    assert select(TIMES, "jobs_active", "status = 'running'") == [(PAST,) * 4]
    assert rows.pending_ids() == [other.id]
