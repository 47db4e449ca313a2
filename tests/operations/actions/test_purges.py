"""What a purge deletes, and what it saves for other jobs."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from tests import factories
from tests.store import rows
from tests.store.rows import OTHER, select

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def test_the_attempts_and_dependencies_of_a_job_are_deleted_with_it():
    purged, other = (factories.dead_job(attempt=1) for _ in range(2))
    for job in (purged, other):
        rows.add_dependency(job.id, OTHER)

    operations.purge(purged)

    assert select("job_id", "job_attempts") == select("job_id", "job_dependencies") == [other.id]


def test_dependents_and_batches_keep_the_outcomes():
    batch = rows.add_batch()
    jobs = [
        factories.dead_job(attempt=1, batch_id=batch, fingerprint="f"),
        factories.pending_job(batch_id=batch),
    ]

    for job in jobs:
        rows.dependent_of(job)
        operations.purge(job)

    for table in ("job_dependencies", "pgjobs_batch_outcomes"):
        assert dict(select("status, fingerprint", table)) == {"dead": "f", "cancelled": None}
    assert select("purged", "job_batches") == [2]


def test_the_jobs_behind_an_unfinished_job_are_checked_again():
    batch = rows.add_batch()
    job = factories.pending_job(tenant_id=7, group_key="g", batch_id=batch)
    rows.dependent_of(job)
    rows.add_dependency(rows.blocked_job(f"batch {batch}").id, batch, is_batch=True)

    operations.purge(job)

    assert select("gate", "pgjobs_gate_changes") == [
        f"batch {batch}",
        "group 7/g",
        f"job {job.id}",
    ]
