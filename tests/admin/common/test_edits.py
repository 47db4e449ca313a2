"""Two operators edit one row. ``test_every_form.py`` does that with each change form."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest
from django.db import connections

from django_pgjobs.admin.common.edits import lock_row
from django_pgjobs.models import CronSchedule, Limit, QueueConfig, Quota, TenantConfig
from tests import factories
from tests.admin.conftest import url
from tests.admin.walking import open_form, read_forms
from tests.fixtures.workers import wait_until


@pytest.mark.quick
@pytest.mark.parametrize("cap", [0, 5])
def test_saving_a_weight_keeps_a_colleagues_cap(operator, cap):
    TenantConfig.objects.create(tenant_id=3)
    form = open_form(operator, url("tenantconfig", "change", 3))
    TenantConfig.objects.update(max_concurrent_jobs=cap)

    form.post(operator, quota_weight="30")

    assert TenantConfig.objects.values_list("max_concurrent_jobs", "quota_weight").get() == (
        cap,
        30,
    )


def test_a_conflict_saves_nothing_until_the_form_is_saved_again(operator):
    quota = Quota.objects.create(max_backlog=1)
    form = open_form(operator, url("quota", "change", quota.pk))
    Quota.objects.update(max_backlog=2222, max_pending_jobs=3)

    conflict = form.post(operator, max_backlog="5", below_priority="7")

    assert "“2222”" in conflict.context["adminform"].form.errors["max_backlog"][0]
    row = Quota.objects.values_list("max_backlog", "max_pending_jobs", "below_priority")
    assert row.get() == (2222, 3, None)
    read_forms(conflict)[0].post(operator)
    assert row.get() == (5, 3, 7)


def test_the_same_change_by_both_is_no_conflict(operator):
    form = open_form(operator, url("quota", "change", Quota.objects.create(max_backlog=1).pk))
    Quota.objects.update(max_backlog=2)

    assert form.post(operator, max_backlog="2").status_code == 302


def test_the_merged_row_is_validated(operator):
    schedule = factories.CronScheduleFactory(job_name="tests.noop")
    page = url("cronschedule", "change", schedule.pk)
    form = open_form(operator, page)
    open_form(operator, page).post(operator, end_at="2090-01-01")

    assert form.post(operator, start_at="2091-01-01").status_code == 200
    assert form.post(operator, start_at="2089-01-01").status_code == 302
    assert [date.year for date in CronSchedule.objects.get().dates] == [2089, 2090]


def test_resume_now_keeps_a_pause_that_the_form_did_not_show(operator):
    limit = factories.LimitFactory(per_period_override=0)
    form = open_form(operator, url("limit", "change", limit.pk))
    Limit.objects.update(at_a_time_override=0)

    form.post(operator, resume="on")

    assert Limit.objects.values_list("at_a_time_override", "per_period_override").get() == (
        0,
        None,
    )


def post_until_blocked(pool, observer, client, form, **changes):
    """Post a form in a thread, and return when it waits for a lock."""
    pids = SimpleQueue()

    def post():
        connections["default"].ensure_connection()
        pids.put(connections["default"].connection.info.backend_pid)
        try:
            return form.post(client, **changes)
        finally:
            connections.close_all()

    saving = pool.submit(post)
    query = f"SELECT cardinality(pg_blocking_pids({pids.get()}))"
    wait_until(lambda: observer.execute(query).fetchone()[0] or saving.done(), "the lock")
    return saving


def test_a_form_waits_for_a_change_that_is_not_committed_yet(connection, admin_client):
    form = open_form(admin_client, url("quota", "change", Quota.objects.create(max_backlog=1).pk))

    with ThreadPoolExecutor() as pool, connection.transaction():
        connection.execute("UPDATE enqueue_quotas SET max_backlog = 0")
        saving = post_until_blocked(pool, connection, admin_client, form, max_backlog="5")

    assert "Someone else" in saving.result().text
    assert Quota.objects.get().max_backlog == 0


def test_a_form_waits_for_another_that_creates_the_row(connection, admin_client):
    form = open_form(admin_client, url("queueconfig", "change", "email"))

    with ThreadPoolExecutor() as pool, lock_row(QueueConfig, "email"):
        QueueConfig.objects.create(queue_name="email", target="1 min")
        saving = post_until_blocked(pool, connection, admin_client, form, target="2 min")

    assert "Someone else" in saving.result().text
