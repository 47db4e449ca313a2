"""Single enqueues go through pgjobs_insert_job, and also work without it."""

from __future__ import annotations

import re

import psycopg
import pytest
from django.db import ProgrammingError, connection, transaction

from django_pgjobs import enqueue_many
from django_pgjobs.migrations._sql import run_script
from django_pgjobs.producer.guards.privileges import has_insert_functions
from django_pgjobs.producer.inserting import MIN_JOBS_FOR_COPY
from django_pgjobs.producer.waking import awake
from django_pgjobs.store.connections.roles import forget_insert_functions, may_call_insert
from django_pgjobs.store.ddl import read_cached_plans
from django_pgjobs.store.enqueue import enqueue_job_and_wake, enqueue_plain_job
from tests.app.jobs import noop
from tests.producer.guards.lookups import production_lookups
from tests.releases.schemas import revert_to_previous_release
from tests.security.roles import create_role

__all__ = ["production_lookups"]

pytestmark = pytest.mark.django_db

MIGRATION = "0015_enqueue_functions"
(INSERT,) = (name for name in read_cached_plans() if name.startswith("pgjobs_insert_job_"))


def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchall() if cursor.description else None


def test_only_the_call_is_planned_again(production_lookups):
    def enqueue(key):
        awake.forget()
        noop.using(group="g", unique_key=key).enqueue()

    def note(notice):
        plans.extend(re.findall(r"\{PLANNEDSTMT", notice.message_detail or ""))

    plans = []
    # Keeps autovacuum from invalidating the plans.
    query("LOCK jobs_active, job_places, job_workers, queue_config")
    enqueue("first")
    query("SET LOCAL client_min_messages = log; SET LOCAL debug_print_plan = on")
    connection.connection.add_notice_handler(note)
    enqueue("second")
    connection.connection.remove_notice_handler(note)

    assert len(plans) == 1


def test_plans_from_small_tables_do_not_scan_large_ones(tables):
    scans = (
        "SELECT seq_scan FROM pg_stat_xact_user_tables "
        "WHERE relname IN ('jobs_active', 'job_places') ORDER BY relname"
    )
    query("VACUUM ANALYZE jobs_active, job_places")
    with transaction.atomic():
        noop.using(group="g", unique_key="first").enqueue()
        enqueue_many([noop.using(group="g").prepare()] * 200)
        before = query(scans)

        noop.using(group="g", unique_key="second").enqueue()

        assert query(scans) == before


def test_the_callers_settings_are_unchanged():
    noop.enqueue()

    assert query("SHOW enable_seqscan") + query("SHOW plan_cache_mode") == [("on",), ("auto",)]


def check_grouped_enqueue():
    request = noop.using(group="g", unique_key="k", tenant=7)
    first, second = request.enqueue(), request.enqueue()

    assert (first.created, second.created, second.id) == (True, False, first.id)
    assert query("SELECT gate, job_id FROM job_places") == [("group 7/g", first.id)]


def test_a_data_migration_can_enqueue_before_the_function_exists():
    noop.enqueue()
    run_script(connection, f"DROP FUNCTION {INSERT}")

    check_grouped_enqueue()


def test_a_producer_can_enqueue_on_the_schema_of_an_earlier_release():
    revert_to_previous_release()

    noop.enqueue()
    enqueue_many([noop.prepare()] * 2)
    enqueue_many([noop.prepare()] * MIN_JOBS_FOR_COPY)
    check_grouped_enqueue()

    assert query("SELECT count(*) FROM jobs_active") == [(4 + MIN_JOBS_FOR_COPY,)]


@pytest.mark.parametrize("is_granted", [True, False])
def test_a_producer_can_enqueue_for_its_own_tenant_only(is_granted):
    with connection.cursor() as cursor:
        role = create_role(cursor, "producer")
    query(f"REVOKE ALL ON FUNCTION {INSERT} FROM PUBLIC")
    if not is_granted:
        query(f"REVOKE ALL ON FUNCTION {INSERT} FROM {role}")
    query(f"SET LOCAL ROLE {role}; SET LOCAL app.tenant_id = 7")
    forget_insert_functions()

    check_grouped_enqueue()
    assert has_insert_functions(connection) is is_granted
    with pytest.raises(ProgrammingError, match="row-level security"), transaction.atomic():
        noop.using(tenant=8).enqueue()
    query("RESET ROLE")


def test_the_functions_work_behind_a_pooler(pooled_url):
    job = noop.prepare().row
    for _ in range(2):
        with psycopg.connect(pooled_url, autocommit=True) as client:
            assert may_call_insert(client)
            enqueue_plain_job(client, job)
            enqueue_job_and_wake(client, job)

    assert query("SELECT count(*) FROM jobs_active") == [(4,)]


def test_a_large_bulk_insert_works_under_row_level_security(monkeypatch):
    monkeypatch.setattr("django_pgjobs.store.enqueue._ROWS_AT_ONCE", 40)
    with connection.cursor() as cursor:
        role = create_role(cursor, "producer")
    query(f"SET LOCAL ROLE {role}; SET LOCAL app.tenant_id = 7")

    jobs = enqueue_many(
        noop.using(tenant=7, priority=n).prepare() for n in range(MIN_JOBS_FOR_COPY)
    )

    query("RESET ROLE")
    assert query("SELECT id FROM jobs_active ORDER BY priority") == [(job.id,) for job in jobs]
