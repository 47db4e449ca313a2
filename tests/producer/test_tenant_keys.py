"""A job returns the key that its tenant was passed as, and never the hash in its place."""

from __future__ import annotations

from base64 import urlsafe_b64encode
from uuid import UUID

import pytest
from asgiref.sync import async_to_sync
from django.contrib.sessions.models import Session
from django.core import serializers
from django.core.management import call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgjobs import (
    Cancel,
    JobContext,
    aget_job,
    enqueue_batch,
    enqueue_many,
    get_job,
    operations,
    schedule,
    tenant_number,
)
from django_pgjobs.checks import check_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import TenantKeyUnknown
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.operations.tenant_names import read_tenant_names
from django_pgjobs.producer.guards import privileges
from django_pgjobs.producer.inserting import MIN_JOBS_FOR_COPY
from django_pgjobs.testing import make_job, run_jobs
from tests.app.jobs import noop
from tests.releases.schemas import revert_to_previous_release
from tests.security.roles import create_role

pytestmark = pytest.mark.django_db

ORG = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
SNOWFLAKE = 2**60


def current():
    return ORG


@pytest.fixture
def whose(declare):
    @declare(name="whose")
    def whose(context: JobContext):
        return context.tenant

    return whose


def fire(name="daily"):
    operations.run_schedule(CronSchedule.objects.get(name=name).pk)
    return get_job(ActiveJob.objects.latest("pk").pk)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("given", "key"),
    [
        (ORG, ORG),
        (Session(pk="a:b"), "a:b"),
        (Session(pk=str(ORG)), str(ORG)),
        (7, 7),
        (SNOWFLAKE, SNOWFLAKE),
        (0, None),
    ],
)
def test_the_context_and_the_handle_return_the_key(whose, given, key):
    job = whose.using(tenant=given).using(priority=1).enqueue()
    assert job.tenant == key

    run_jobs()

    job.refresh()
    assert (job.result, job.tenant) == (key, key)
    assert type(job.tenant_id) is int


def test_a_key_takes_no_statement_and_a_small_integer_no_space():
    with CaptureQueriesContext(connection) as queries:
        noop.using(tenant=ORG).enqueue()

    assert len(queries) == 1
    assert noop.using(tenant=10**12 - 1).prepare().row.meta == noop.prepare().row.meta


@pytest.mark.parametrize("key", [ORG, SNOWFLAKE])
def test_children_hooks_and_callbacks_have_the_key(declare, whose, key):
    @declare(name="parent", on_failure=whose)
    def parent(context: JobContext):
        whose.enqueue()
        whose.using(tenant=context.tenant_id).enqueue()
        whose.using(tenant=8).enqueue()
        raise Cancel

    enqueue_batch([parent.using(tenant=key).prepare()], always=whose.prepare())

    results = [run.result for run in run_jobs()]

    assert (results.count(key), results.count(8)) == (4, 1)


def test_bulk_inserts_redrives_clones_and_commands_keep_the_key(settings):
    dead = get_job(make_job(noop.using(tenant=ORG), "dead").pk)
    dead.redrive()
    operations.clone(dead.id)
    call_command("pgjobs_enqueue", noop.name, "--tenant", str(ORG).upper())
    call_command("pgjobs_enqueue", noop.name, tenant=ORG)
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current"}
    enqueue_many([noop.prepare()] * MIN_JOBS_FOR_COPY)

    assert [get_job(row.pk).tenant for row in ActiveJob.objects.order_by("pk")[:5]] == [ORG] * 5


def test_async_code_reads_the_key(declare):
    @declare(name="both")
    async def both(context: JobContext):
        return [context.tenant, (await aget_job(context.id)).tenant]

    both.using(tenant=ORG).enqueue()

    assert [run.result for run in run_jobs()] == [[ORG, ORG]]


@pytest.mark.parametrize("way", ["code", "put", "put again", "model"])
def test_a_schedule_passes_the_key_on(whose, way):
    columns = {"name": "daily", "job_name": "whose", "cron_expression": "@daily"}
    if way == "code":
        schedule(whose, name="daily", cron="@daily", tenant=ORG)
        synchronize(registry)
    elif way == "model":
        CronSchedule.objects.create(tenant_id=ORG, **columns)
    else:
        if way == "put again":
            CronSchedule.objects.create(tenant_id=tenant_number(ORG), **columns)
        operations.put_schedule(whose, name="daily", cron="@daily", tenant=ORG)

    assert fire().tenant == ORG

    CronSchedule.objects.filter(name="daily").update(tenant_id=8)
    assert "tenant_key" not in ActiveJob.objects.get(pk=fire().id).meta


def test_jobs_and_schedules_work_before_migrate():
    revert_to_previous_release()

    operations.put_schedule(noop, name="daily", cron="@daily", tenant=ORG)

    assert fire().tenant_id == tenant_number(ORG)
    assert noop.using(tenant=ORG).enqueue().tenant == ORG


@pytest.mark.parametrize("has_old_grants", [False, True])
def test_a_producer_reads_finished_jobs(monkeypatch, has_old_grants):
    row = make_job(noop.using(tenant=ORG), "completed")
    monkeypatch.setattr(privileges, "_readers", {})
    monkeypatch.setattr(privileges, "_meta_tables", {})
    with connection.cursor() as cursor:
        role = create_role(cursor, "producer")
        if has_old_grants:
            cursor.execute(f"REVOKE SELECT (meta) ON jobs_completed FROM {role}")
        cursor.execute(f"SET LOCAL ROLE {role}; SET LOCAL app.tenant_id = '{row.tenant_id}'")
        job = get_job(row.pk)
        cursor.execute("RESET ROLE")

    assert job.status == "completed"
    if has_old_grants:
        with pytest.raises(TenantKeyUnknown):
            _ = job.tenant
    else:
        assert job.tenant == ORG


def test_neither_a_hash_nor_another_tenants_key_is_returned():
    edited = noop.using(tenant=ORG).enqueue()
    ActiveJob.objects.update(tenant_id=UUID(int=2))
    keyless = operations.clone(edited.id)
    unstorable = noop.using(tenant=Session(pk="a\x00")).enqueue()

    for job in (edited, keyless, unstorable):
        with pytest.raises(TenantKeyUnknown, match=str(job.tenant_id)):
            _ = job.tenant


@pytest.mark.django_db(transaction=True)
def test_the_tenant_model_knows_missing_keys_even_in_async_code(settings):
    settings.PGJOBS = {"TENANT_NAMES": "sessions.Session"}
    Session.objects.create(pk="acme", expire_date=timezone.now())
    context = JobContext(id=1, name="old", tenant_id=tenant_number("acme"))

    async def read():
        return context.tenant

    assert async_to_sync(read)() == "acme"
    with CaptureQueriesContext(connection) as queries:
        assert context.tenant == "acme"
        assert read_tenant_names([context.tenant_id]) == {context.tenant_id: "acme"}
    assert len(queries) == 1


def test_a_model_with_integer_keys_shows_that_a_large_id_is_no_hash(settings):
    settings.PGJOBS = {"TENANT_NAMES": "auth.Group"}

    assert JobContext(id=1, name="old", tenant_id=SNOWFLAKE).tenant == SNOWFLAKE


@pytest.mark.parametrize(
    ("path", "is_refused"), [("auth.Group", False), ("json.loads", False), ("auth.Grop", True)]
)
def test_the_check_accepts_a_label_or_a_function(settings, path, is_refused):
    settings.PGJOBS = {"TENANT_NAMES": path}

    assert ("pgjobs.E004" in [problem.id for problem in check_settings()]) is is_refused


@pytest.mark.parametrize(("text", "is_erased"), [("Ann-Shop", True), ("shop", False)])
def test_an_erasure_removes_a_whole_key_and_no_work(capsys, text, is_erased):
    tenant = Session(pk="ann-shop")
    make_job(noop.using(tenant=tenant), "completed")
    noop.using(tenant=tenant).enqueue()
    operations.put_schedule(noop, name="daily", cron="@daily", tenant=tenant)

    for flag in ("--dry-run", "--no-input"):
        call_command("pgjobs_erase", "--text", text, flag)
        assert ("key: 2" in capsys.readouterr().err) is is_erased

    fire()
    rows = [*ActiveJob.objects.all(), CompletedJob.objects.get()]
    assert ["ann-shop" not in str(row.meta) for row in rows] == [is_erased] * 3


def test_an_operation_gets_the_current_tenant_only_with_none(settings):
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current"}

    call_command("pgjobs_enqueue", noop.name)

    assert ActiveJob.objects.get().tenant_id == 0
    assert operations.enqueue(noop).tenant is None
    assert operations.enqueue(noop, tenant=None).tenant == ORG


def test_a_large_integer_is_kept_on_every_path():
    operations.clone(noop.using(tenant=SNOWFLAKE).enqueue().id)
    call_command("pgjobs_enqueue", noop.name, "--tenant", str(SNOWFLAKE))
    operations.put_schedule(noop, name="put", cron="@daily", tenant=SNOWFLAKE)
    CronSchedule.objects.create(
        name="saved", job_name=noop.name, cron_expression="@daily", tenant_id=SNOWFLAKE
    )
    fire("put")
    fire("saved")

    assert [get_job(row.pk).tenant for row in ActiveJob.objects.all()] == [SNOWFLAKE] * 5


def test_the_child_of_a_job_without_a_key_does_not_return_the_hash(declare):
    @declare
    def parent(context: JobContext):
        return noop.using(tenant=context.tenant_id).enqueue().id

    parent.using(tenant=ORG).enqueue()
    ActiveJob.objects.update(meta=None)

    child = get_job(run_jobs()[0].result)

    with pytest.raises(TenantKeyUnknown):
        _ = child.tenant


def test_the_tenant_model_knows_the_key_of_a_hash_that_was_passed(settings):
    settings.PGJOBS = {"TENANT_NAMES": "sessions.Session"}
    Session.objects.create(pk="globex", expire_date=timezone.now())

    assert noop.using(tenant=tenant_number("globex")).enqueue().tenant == "globex"


def test_a_schedule_does_not_take_its_hash_for_its_key():
    row = operations.put_schedule(noop, name="daily", cron="@daily", tenant=ORG)
    operations.put_schedule(noop, name="daily", cron="@hourly", tenant=row.tenant_id)
    assert fire().tenant == ORG

    (fixture,) = serializers.deserialize("json", serializers.serialize("json", [row]))
    row.delete()
    fixture.save()
    CronSchedule.objects.get(name="daily").save()

    with pytest.raises(TenantKeyUnknown):
        _ = fire().tenant


@pytest.mark.parametrize(
    ("options", "by_default", "is_stored"),
    [
        ({"encrypt": "email"}, False, False),
        ({}, True, False),
        ({"encrypt": False}, True, True),
        ({"tenant_by": "email"}, True, True),
    ],
)
def test_an_encrypted_job_hides_a_text_key(declare, settings, options, by_default, is_stored):
    secret = urlsafe_b64encode(bytes(range(32))).decode()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [secret], "ENCRYPT": by_default}
    ann = Session(pk="ann@example.org")

    @declare(**options)
    def greet(email):
        return email

    greet.using(tenant=ann).enqueue(ann.pk)
    operations.put_schedule(
        greet, name="daily", cron="@daily", tenant=ann, arguments={"email": ann.pk}
    )
    fire()

    assert [ann.pk in str(row.meta) for row in ActiveJob.objects.all()] == [is_stored] * 2
    assert greet.using(tenant=ORG).enqueue(ann.pk).tenant == ORG
