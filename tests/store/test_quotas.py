"""The jobs that count toward a quota."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import quotas
from tests import factories
from tests.store import rows
from tests.store.rows import HOUR, new_job, select

pytestmark = pytest.mark.django_db


def test_a_quota_counts_only_its_tenant_and_queue():
    counts = [(1, "a", 1), (1, "b", 2), (2, "a", 3)]
    for tenant, queue, count in counts:
        scope = {"tenant_id": tenant, "queue_name": queue}
        rows.insert("enqueue_quotas", max_pending_jobs=99, max_backlog=99, **scope)
        factories.pending_jobs(count, **scope)

    quotas.count_pending_jobs(connection, limit=10)
    quotas.count_backlogs(connection)

    assert select("tenant_id, queue_name, pending_jobs", "enqueue_quotas") == counts
    assert select("tenant_id, queue_name, backlog", "enqueue_quotas") == counts


def test_a_refused_job_may_retry_when_enough_counts_of_its_quota_have_aged():
    rows.insert("enqueue_quotas", id=1, max_enqueue_per_minute=2)
    # Counts from the future stay in the window however long the test takes.
    now = factories.server_now()
    for quota, hours in [(1, 1), (1, 2), (1, 3), (2, 4)]:
        rows.insert(
            "enqueue_counts", quota_id=quota, counted_at=now + hours * HOUR, backend=1, jobs=1
        )

    (used,) = quotas.admit_jobs(connection, [new_job()])

    assert round(used.retry_after / HOUR) == 2
