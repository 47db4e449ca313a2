"""An atomic job or step on another shard is told that its writes to "default" aren't atomic."""

from __future__ import annotations

from functools import partial
from uuid import uuid4

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction
from psycopg import sql

from django_pgjobs import JobContext
from django_pgjobs.models import TenantConfig
from django_pgjobs.testing import run_jobs

from .conftest import ABROAD, layout

pytestmark = pytest.mark.usefixtures("shards")


@pytest.fixture
def warnings_after(declare, caplog):
    """Return a function that runs a handler twice, and returns the warnings so far."""

    def warnings_after(handler, *, suffix="", tenant=ABROAD, atomic=True):
        # A process warns of each name only once.
        name = f"payroll_{uuid4().hex}{suffix}"
        job = declare(name=name, atomic=atomic)(handler)
        for _ in range(2):
            job.using(tenant=tenant).enqueue()
        assert len(run_jobs()) == 2
        return [message for message in caplog.messages if "atomic=True" in message]

    return warnings_after


def pay(context: JobContext):
    Group.objects.create(name=f"payment {context.id}")


def execute(query):
    with connection.cursor() as cursor:
        cursor.execute(query)


def test_each_job_name_gets_one_warning_and_its_writes_go_through(warnings_after):
    warnings_after(pay, suffix=".first")

    first, second = warnings_after(pay, suffix=".second")

    assert ".first" in first
    assert ".second" in second
    assert "'eu'" in first
    assert Group.objects.count() == 4


@pytest.mark.parametrize(("is_atomic", "count"), [(True, 1), (False, 0)])
def test_an_atomic_step_gets_the_warning_too(warnings_after, is_atomic, count):
    def workflow(context: JobContext):
        context.step("check", lambda: None, atomic=True)
        context.step("pay", partial(pay, context), atomic=is_atomic)

    assert len(warnings_after(workflow, atomic=False)) == count


@pytest.mark.parametrize(
    ("query", "count"),
    [
        ("UPDATE auth_group SET name = name", 1),
        ("/* a tool's */ -- comments\n delete from auth_group", 1),
        ("MERGE INTO auth_group USING (SELECT) AS s ON false WHEN MATCHED THEN DELETE", 1),
        ("WITH gone AS (DELETE FROM auth_group RETURNING id) SELECT id FROM gone", 1),
        ("WITH ids AS (SELECT 1) DELETE FROM auth_group WHERE id IN (TABLE ids)", 1),
        (sql.SQL("DELETE FROM {}").format(sql.Identifier("auth_group")), 1),
        ("SELECT 'UPDATE ' FROM auth_group FOR UPDATE ", 0),
        ("WITH held AS (SELECT id FROM auth_group FOR UPDATE ) SELECT id FROM held", 0),
    ],
)
def test_raw_writes_count_and_reads_do_not(warnings_after, query, count):
    def raw():
        execute(query)

    assert len(warnings_after(raw)) == count


def test_a_job_that_writes_to_its_shard_gets_no_warning(warnings_after):
    def book(context: JobContext):
        TenantConfig.objects.using(context.database).create(tenant_id=context.id)
        return Group.objects.count()

    assert warnings_after(book) == []


def test_a_commit_hook_may_write_to_default(warnings_after):
    def pay_afterward(context: JobContext):
        transaction.on_commit(partial(pay, context), using=context.database)

    assert warnings_after(pay_afterward) == []
    assert Group.objects.count() == 2


def test_a_job_on_default_gets_no_warning(warnings_after, settings):
    settings.PGJOBS = layout(ABROAD, DATABASE="default")

    assert warnings_after(pay, tenant=0) == []


def test_a_site_without_shards_gets_no_warning(warnings_after, settings):
    settings.PGJOBS = {"DATABASE": "home"}

    assert warnings_after(pay) == []
