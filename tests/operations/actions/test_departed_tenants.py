"""Nothing of a tenant that was offboarded or erased runs again by accident."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import enqueue_many, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CronSchedule
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.operations import Person, UnsuccessfulFilter
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.bulk.requests import ask, requested_filter
from django_pgjobs.operations.filters import search
from django_pgjobs.store.sql import statement
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.app.jobs import collect, noop
from tests.management.calls import answer

pytestmark = pytest.mark.django_db

ANN = "ann@example.com"


@pytest.fixture
def die(declare):
    """Return a function that makes a dead job of a tenant."""

    @declare(max_attempts=1)
    def fail():
        raise ConnectionError("The bank is down.")

    def die(tenant, *dependent_tenants):
        handle = fail.using(tenant=tenant).enqueue()
        for other in dependent_tenants:
            noop.using(tenant=other, after=handle).enqueue()
        run_jobs(raise_errors=False)
        return handle

    return die


def waiting_tenants():
    return sorted(ActiveJob.objects.values_list("tenant_id", flat=True))


def reports_dead_jobs():
    return any("dead" in str(one) for one in read_health(connection, get_settings()).problems)


def test_its_dependent_does_not_come_back_with_a_shared_parent(die):
    shared = die(0, 7, 42)
    operations.offboard_tenant(42)

    operations.redrive([shared.id])

    assert waiting_tenants() == [0, 7]


@pytest.mark.parametrize(
    "redrive",
    [
        lambda _: operations.redrive_matching(UnsuccessfulFilter(all=True)),
        lambda _: answer("pgjobs_redrive", "--all"),
        lambda client: client.post(url("completedjob", "redrive"), {"tenant": 42}),
    ],
    ids=["function", "command", "admin"],
)
def test_a_filter_redrives_only_what_died_after_its_return(die, admin_client, redrive):
    earlier = die(42)
    operations.offboard_tenant(42)
    assert not reports_dead_jobs()
    later = die(42)
    assert reports_dead_jobs()

    redrive(admin_client)

    assert (earlier.status, later.status) == ("dead", "pending")


@pytest.mark.parametrize(("action", "count"), [("redrive", 1), ("purge", 2)])
def test_a_preview_and_a_bulk_action_count_what_they_will_reach(die, action, count):
    die(42)
    operations.offboard_tenant(42)
    die(42)
    wanted = UnsuccessfulFilter(tenant=42)

    started = BulkAct.objects.get(pk=operations.start_bulk_action(action, wanted))

    assert operations.preview_bulk_action(wanted, action=action).count == started.total == count


def test_a_stored_bulk_action_skips_its_jobs_only_to_redrive(die):
    handle = die(42)
    operations.offboard_tenant(42)

    def find(action):
        row = ask(SystemActor(name="ops"), action, UnsuccessfulFilter(tenant=42), total=1)
        return next(search(connection, requested_filter(row))).ids

    assert (find("redrive"), find("purge")) == ([], [handle.id])


def test_a_job_that_is_named_comes_back_and_counts_again(die):
    handle = die(42)
    operations.offboard_tenant(42)

    assert operations.redrive([handle.id]).redriven == [handle.id]

    run_jobs(raise_errors=False)
    assert reports_dead_jobs()


@pytest.mark.parametrize(
    ("remove", "marker"),
    [
        (lambda: operations.erase_tenant(42), "pgjobs cancel_jobs"),
        (lambda: operations.erase(Person(text=ANN)), "pgjobs erase_jobs"),
        (lambda: operations.offboard_tenant(42), "job_dependencies"),
    ],
    ids=["erase tenant", "erase person", "offboard"],
)
def test_a_schedule_that_its_last_job_saves_meanwhile_is_deleted(remove, marker):
    collect.using(tenant=42).enqueue(to=ANN)
    saved = []

    def finish_job(execute, sql, *rest):
        if marker in sql and not saved:
            saved.append(True)
            arguments = {"to": ANN}
            operations.put_schedule(
                collect, name=ANN, cron="@daily", tenant=42, arguments=arguments
            )
            operations.cancel(list(ActiveJob.objects.values_list("pk", flat=True)))
        return execute(sql, *rest)

    with connection.execute_wrapper(finish_job):
        remove()

    assert saved
    assert not CronSchedule.objects.exists()
    assert "job_dependencies" in marker or not AuditEntry.objects.filter(subject__contains=ANN)


@pytest.mark.parametrize("unique_by", [None, "event"])
def test_cancelling_the_only_group_does_not_read_all_of_it_for_each_job(declare, unique_by):
    @declare(group_by="account", unique_by=unique_by)
    def apply_event(account, event): ...

    handles = enqueue_many([apply_event.prepare(1, number) for number in range(1_000)])
    rows_read = (
        "SELECT pg_stat_get_xact_tuples_returned(oid) FROM pg_class WHERE relname = 'job_places'"
    )
    with connection.cursor() as cursor:
        cursor.execute("ANALYZE jobs_active, job_places")
        (before,) = cursor.execute(rows_read).fetchone()
        cursor.execute(statement("keys/find_next_runs"), {"ids": [one.id for one in handles]})
        (after,) = cursor.execute(rows_read).fetchone()

    assert after - before <= 1_000
