"""The jobs that count toward a quota."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.store import quotas
from tests import factories
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, PAST, new_job, select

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


def test_each_exceeded_quota_reports_its_own_maximum():
    counts = {"pending_jobs": 5, "counted_at": FUTURE, "backlog": 7, "backlog_counted_at": FUTURE}
    rows.insert("enqueue_quotas", tenant_id=0, max_pending_jobs=5, max_backlog=9, **counts)
    rows.insert("enqueue_quotas", max_pending_jobs=6, max_backlog=7, **counts)

    used = quotas.admit_jobs(connection, [new_job()])

    assert [(one.exceeded, one.most) for one in used] == [("pending", 5), ("backlog", 7)]


def test_a_job_that_one_quota_refuses_counts_toward_no_other():
    rows.insert("enqueue_quotas", max_enqueue_per_minute=9)
    rows.insert("enqueue_quotas", tenant_id=0, max_enqueue_per_minute=0)

    assert quotas.admit_jobs(connection, [new_job()])
    assert select("jobs", "enqueue_counts") == []


def test_a_quota_without_a_tenant_or_queue_adds_up_all_of_them():
    for scope in ({}, {"tenant_id": 0}, {"queue_name": "b"}):
        rows.insert(
            "enqueue_quotas", max_pending_jobs=99, max_backlog=99, counted_at=PAST, **scope
        )
    for tenant, queue in ((0, "a"), (0, "b"), (7, "b"), (8, "b")):
        factories.pending_job(tenant_id=tenant, queue_name=queue)

    quotas.count_pending_jobs(connection, limit=10)
    quotas.count_backlogs(connection)

    assert select("pending_jobs, backlog", "enqueue_quotas") == [(2, 2), (3, 3), (4, 4)]


def test_only_counts_outside_the_window_are_pruned():
    recent = factories.server_now() - timedelta(seconds=30)
    for counted_at in (recent - HOUR, recent):
        rows.insert("enqueue_counts", quota_id=1, counted_at=counted_at, backend=1, jobs=1)

    assert quotas.prune_counts(connection, limit=10) == 1
    assert select("counted_at", "enqueue_counts") == [recent]
