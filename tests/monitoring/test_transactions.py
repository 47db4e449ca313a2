"""Monitoring queries are read-only, and bound the history by parameters."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.db import InternalError, connections, transaction

from django_pgjobs.models import ActiveJob
from django_pgjobs.store.maintenance.partitions import create_partition
from django_pgjobs.store.monitoring.explain import explain
from django_pgjobs.store.monitoring.queues import count_pending
from django_pgjobs.store.monitoring.server import read_now, read_only, read_with_timeout
from tests import factories

SETTINGS = (
    "transaction_read_only",
    "transaction_isolation",
    "statement_timeout",
    "enable_seqscan",
)


@pytest.fixture
def wrapper(tables):
    return connections["default"]


def execute(connection, query):
    with connection.cursor() as cursor:
        cursor.execute(query)
        return cursor.fetchall()


def settings_of(connection):
    return [execute(connection, f"SHOW {name}") for name in SETTINGS]


def test_a_timed_read_cannot_write(wrapper):
    factories.pending_job()

    with pytest.raises(InternalError, match="read-only"):
        read_with_timeout(wrapper, lambda: ActiveJob.objects.update(priority=1), timeout="5s")

    assert ActiveJob.objects.update(priority=2) == 1


def test_a_timeout_returns_none(wrapper):
    before = settings_of(wrapper)

    found = read_with_timeout(
        wrapper, lambda: execute(wrapper, "SELECT pg_sleep(30)"), timeout="200ms"
    )

    assert found is None
    assert settings_of(wrapper) == before


@pytest.mark.parametrize(
    ("query", "timeout", "result"),
    [("SHOW transaction_read_only", "5s", [("off",)]), ("SELECT pg_sleep(30)", "200ms", None)],
)
def test_a_transaction_of_the_caller_stays_as_it_was(wrapper, query, timeout, result):
    with transaction.atomic():
        factories.pending_job()
        before = settings_of(wrapper)

        assert (
            read_with_timeout(wrapper, lambda: execute(wrapper, query), timeout=timeout) == result
        )

        assert settings_of(wrapper) == before
        factories.pending_job()
    assert ActiveJob.objects.count() == 2


def test_queries_in_one_block_share_a_snapshot(connection):
    with read_only(connection):
        before = count_pending(connection, limit=10)
        factories.pending_job()
        with read_only(connection):
            assert count_pending(connection, limit=10) == before == 0

    assert count_pending(connection, limit=10) == 1


@pytest.mark.django_db
def test_the_planner_prunes_old_partitions():
    wrapper = connections["default"]
    today = factories.server_now().date()
    days = [today, today - timedelta(days=5)]
    for day in days:
        create_partition(
            wrapper.connection, table="jobs_completed", day=day, lock_timeout=timedelta(seconds=5)
        )

    since = read_now(wrapper) - timedelta(hours=1)

    plan = str(explain(wrapper.connection, "observe/list_dead_jobs", {"since": since}))

    assert [f"{day:%Y%m%d}" in plan for day in days] == [True, False]
    # A removed subplan was planned first, and only pruned at execution.
    assert not re.search(r"Subplans Removed.: [1-9]", plan)


def test_a_timeout_is_recognized_behind_a_profilers_own_error(tables):
    wrapper = connections["default"]

    def profile_like_silk(query):
        try:
            execute(wrapper, query)
        finally:
            execute(wrapper, f"EXPLAIN {query}")

    slow = "SELECT pg_sleep(30)"
    assert read_with_timeout(wrapper, lambda: profile_like_silk(slow), timeout="200ms") is None
    with pytest.raises(InternalError):
        read_with_timeout(wrapper, lambda: profile_like_silk("SELECT 1 / 0"), timeout="30s")
