"""``migrate`` and ``check --database`` warn of waiting jobs that the code can't run."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection

from django_pgjobs.checks import check_waiting_jobs
from django_pgjobs.models import CronSchedule, JobWorker
from tests import factories
from tests.backend.shop_tasks import nudge

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def split(declare):
    @declare(name="shop.split", former_names=["shop.extract"], payload_version=2)
    def split(doc, pages=1): ...


def find_warnings():
    return [f"{one.msg} {one.hint}" for one in check_waiting_jobs(databases=["default"])]


def test_migrate_names_the_jobs_their_count_and_the_cure():
    factories.pending_jobs(2, job_name="shop.gone")
    factories.scheduled_job(job_name="shop.gone", queue_name="slow")

    call_command("migrate", skip_checks=False, verbosity=0, stderr=(errors := StringIO()))

    assert all(
        text in errors.getvalue() for text in ("W035", "3 waiting shop.gone", "former_names")
    )


@pytest.mark.parametrize(
    ("fields", "cure"),
    [
        ({"payload": {"doc": 1}, "payload_version": 3}, "Deploy"),
        ({"payload": {"pages": 1}}, "upcast"),
        ({"payload": {"doc": 1, "legacy": 1}}, "upcast"),
        ({"payload": 7}, "upcast"),
    ],
)
def test_jobs_that_their_handler_does_not_accept_are_counted(fields, cure):
    factories.pending_job(job_name="shop.extract", **fields)
    factories.pending_job(job_name="shop.extract", payload={"doc": 1})

    (warning,) = find_warnings()

    assert "1 waiting shop.extract" in warning
    assert cure in warning


def test_jobs_that_can_run_or_do_not_wait_get_no_warning(declare):
    @declare(payload_version=2, upcast=lambda old, _version: {"doc": old["document"]})
    def index(doc): ...

    factories.pending_job(job_name=index.name, payload={"document": 1})
    factories.pending_job(job_name="shop.split", payload={"doc": 1, "pages": 2})
    factories.pending_job(job_name="shop.split", payload={"x": 1}, meta={"older_job": ["a", 1]})
    factories.pending_job(job_name="tests.collect", payload={"anything": 1})
    factories.pending_job(job_name=nudge.module_path, payload={"args": [1, 2], "kwargs": {}})
    factories.running_job(job_name="shop.gone")
    factories.dead_job(job_name="shop.gone")

    assert find_warnings() == []


@pytest.mark.parametrize(
    ("owner", "name", "queue", "is_ours"),
    [
        ("billing", "shop.charge", "billing", False),
        ("billing", "billing.charge", "default", False),
        ("billing", "shop.gone", "default", True),
        ("billing", "billing.charge", "unserved", True),
        ("project", "billing.charge", "billing", True),
    ],
)
def test_the_jobs_that_another_codebase_runs_get_no_warning(owner, name, queue, is_ours):
    now = factories.server_now()
    JobWorker.objects.create(
        worker_id="w",
        hostname="h",
        pid=1,
        concurrency=1,
        started_at=now,
        heartbeat_at=now,
        queues=["billing", "default"],
        schedule_owner=owner,
    )
    factories.pending_job(job_name=name, queue_name=queue)

    assert bool(find_warnings()) is is_ours


def test_the_jobs_that_another_codebase_schedules_get_no_warning():
    factories.pending_job(job_name="billing.charge")
    CronSchedule.objects.create(
        name="nightly", job_name="billing.charge", cron_expression="0 3 * * *", owner="billing"
    )

    assert find_warnings() == []


def test_a_database_without_the_tables_gets_no_warning():
    with connection.cursor() as cursor:
        cursor.execute("SET LOCAL search_path = pg_catalog")

    assert find_warnings() == []


@pytest.mark.parametrize(("slow", "text"), [({True}, "shop.gone"), ({True, False}, "took over")])
def test_a_scan_that_takes_too_long_is_given_up(slow, text):
    factories.pending_job(job_name="shop.gone")

    def time_out(execute, sql, params, many, context):
        if "count_unrunnable_jobs" in sql and params["reads_arguments"] in slow:
            sql = "DO $$ BEGIN RAISE query_canceled; END $$"
            params = None
        return execute(sql, params, many, context)

    with connection.execute_wrapper(time_out):
        (warning,) = find_warnings()

    assert text in warning
