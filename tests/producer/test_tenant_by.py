"""``tenant_by`` takes a job's tenant from an argument, on every path that knows the code."""

from __future__ import annotations

import json
from uuid import UUID

import pytest
from django.core.management import call_command
from django.db.models.functions import Now

from django_pgjobs import (
    enqueue,
    enqueue_batch,
    enqueue_many,
    get_job,
    operations,
    schedule,
    tenant_number,
)
from django_pgjobs.definitions.privacy.protection import names_to_encrypt
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidHandler, InvalidPayload, OperationError
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.testing import assert_enqueued, eager_jobs, make_job, run_jobs
from tests import factories
from tests.admin.conftest import url
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

ORG = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
OTHER = UUID(int=2)
SCHEDULE = {
    "name": "daily",
    "enabled": "on",
    "cron_expression": "@daily",
    "timezone": "UTC",
    "job_name": "sync",
    "tenant_id": "0",
    "catch_up": "skip",
    "catch_up_limit": "100",
    "overlap": "allow",
    "jitter": "0",
}


def current():
    return 99


def only_org(user):
    return [ORG]


def untyped(org_id=5, page=1):
    return org_id


def by_uuid(org_id: UUID | None):
    return org_id


def by_int(org_id: int):
    return org_id


def by_text(org_id: str):
    return org_id


@pytest.fixture
def sync(declare, settings):
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current"}
    return declare(name="sync", tenant_by="org_id")(by_uuid)


def tenants():
    return [
        get_job(row.pk).tenant for row in ActiveJob.objects.filter(job_name="sync").order_by("pk")
    ]


def fire_all():
    for row in CronSchedule.objects.filter(job_name="sync").order_by("name"):
        operations.run_schedule(row.pk)


def schedule_form(org, **changes):
    return SCHEDULE | {"payload": json.dumps({"org_id": str(org)})} | changes


@pytest.mark.quick
def test_every_enqueue_takes_the_tenant_from_the_argument(sync, admin_client):
    sync.enqueue(ORG)
    enqueue("sync", {"org_id": ORG})
    enqueue_many([sync.prepare(ORG)])
    enqueue_batch([noop.using(tenant=8).prepare()], always=sync.prepare(ORG))
    operations.enqueue(sync, {"org_id": ORG})
    call_command("pgjobs_enqueue", "sync", f"org_id={ORG}")
    admin_client.post(url("activejob", "enqueue") + "?job=sync", {"arg-org_id": ORG})
    make_job(sync, "running", ORG)

    assert tenants() == [ORG] * 8
    assert_enqueued(sync.using(tenant=ORG), ORG)


@pytest.mark.parametrize("tenant", [OTHER, 0])
def test_an_explicit_tenant_wins(sync, admin_client, tenant):
    job = sync.using(tenant=tenant).enqueue(ORG)
    operations.clone(job.id, {"org_id": ORG})
    operations.enqueue(sync, {"org_id": ORG}, tenant=tenant)
    admin_client.post(
        url("activejob", "enqueue") + "?job=sync", {"arg-org_id": ORG, "tenant": tenant}
    )
    options = {"cron": "@daily", "arguments": {"org_id": ORG}, "tenant": tenant}
    operations.put_schedule(sync, name="put", **options)
    schedule(sync, **options)
    synchronize(registry)
    fire_all()

    assert tenants() == [tenant or None] * 6


@pytest.mark.parametrize(
    ("handler", "arguments", "tenant"),
    [
        (untyped, [], 5),
        (untyped, [None], None),
        (untyped, ["7"], 7),
        (untyped, ["acme"], "acme"),
        (by_int, ["7"], 7),
        (by_text, ["7"], "7"),
        (by_text, [str(ORG).upper()], ORG),
        (by_uuid, [ORG.hex], ORG),
    ],
)
def test_how_the_argument_is_read(sync, declare, handler, arguments, tenant):
    assert declare(tenant_by="org_id")(handler).enqueue(*arguments).tenant == tenant


@pytest.mark.parametrize(
    ("handler", "value"),
    [
        (untyped, True),
        (untyped, ""),
        (untyped, [1]),
        (untyped, 2**63),
        (by_int, "x"),
        (by_uuid, "7"),
    ],
)
def test_a_value_that_is_no_tenant_is_refused(declare, handler, value):
    with pytest.raises(InvalidPayload, match="org_id"):
        declare(tenant_by="org_id")(handler).enqueue(value)

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize(
    "options",
    [
        {"tenant_by": "orgid"},
        {"tenant_by": ["org_id"]},
        {"encrypt": "org_id"},
        {"redact": "org_id"},
    ],
)
def test_a_declaration_that_cannot_hold_is_refused(declare, options):
    with pytest.raises(InvalidHandler, match="tenant_by"):
        declare(**{"tenant_by": "org_id"} | options)(untyped)


def test_an_eager_job_has_the_tenant(sync):
    with eager_jobs():
        job = sync.enqueue(ORG)

    assert (job.status, job.tenant) == ("completed", ORG)


def test_the_other_arguments_are_encrypted(declare):
    definition = declare(tenant_by="org_id", encrypt=True)(untyped).definition

    assert names_to_encrypt(definition, ["org_id", "page"], by_default=False) == ["page"]


def test_a_hook_and_its_job_take_the_same_tenant(sync, declare):
    with pytest.raises(InvalidHandler, match="tenant_by"):
        declare(on_failure=sync)(by_text)

    failing = declare(on_failure=sync, tenant_by="org_id")(by_text)
    # A worker stores the hooks when it starts.
    run_jobs()
    make_job(failing, "dead", str(ORG))

    assert tenants() == [ORG]


def test_find_needs_the_argument(declare):
    @declare(name="pages", tenant_by="org_id", unique_by="page")
    def pages(**arguments):
        return arguments

    job = pages.enqueue(org_id=ORG, page=1)

    assert pages.find(org_id=str(ORG), page=1).id == job.id
    assert pages.find(org_id=OTHER, page=1) is None
    with pytest.raises(InvalidPayload, match="org_id"):
        pages.find(page=1)


def test_schedules_take_the_tenant_from_the_argument(sync, admin_client):
    operations.put_schedule(sync, name="put", cron="@daily", arguments={"org_id": ORG})
    schedule(sync, cron="@daily", arguments={"org_id": ORG})
    synchronize(registry)
    admin_client.post(url("cronschedule", "add"), schedule_form(ORG))
    admin_client.post(url("cronschedule", "add"), schedule_form(ORG, name="z", tenant_id=OTHER))
    fire_all()

    assert tenants() == [ORG, ORG, ORG, OTHER]


@pytest.mark.parametrize(
    ("former", "is_enabled"),
    [
        ({"enabled": False}, False),
        ({"enabled": True}, True),
        ({"enabled": False, "owner": "another codebase"}, True),
        ({"enabled": False, "removed_at": Now()}, True),
    ],
)
def test_a_declared_schedule_that_gains_a_tenant_keeps_its_pause(sync, former, is_enabled):
    schedule(sync, name="daily", cron="@daily", arguments={"org_id": ORG})
    synchronize(registry)
    CronSchedule.objects.filter(name="daily").update(tenant_id=0, **former)

    synchronize(registry)

    assert CronSchedule.objects.get(tenant_id=tenant_number(ORG)).enabled == is_enabled


@pytest.mark.parametrize("is_enabled", [False, True])
def test_a_pause_or_resume_during_a_rollback_outlasts_the_next_deploy(sync, is_enabled):
    schedule(sync, name="daily", cron="@daily", arguments={"org_id": ORG})
    synchronize(registry)
    rows = CronSchedule.objects.filter(name="daily")
    rows.update(tenant_id=0, enabled=not is_enabled)
    synchronize(registry)
    rows.update(removed_at=Now())
    rows.filter(tenant_id=0).update(removed_at=None, enabled=is_enabled)

    synchronize(registry)

    assert rows.get(removed_at=None).enabled == is_enabled


@pytest.mark.parametrize(("old_name", "is_enabled"), [("pull", False), ("unrelated", True)])
def test_a_job_that_is_also_renamed_keeps_its_schedules_pause(declare, old_name, is_enabled):
    renamed = declare(name="sync", former_names=["pull"], tenant_by="org_id")(by_uuid)
    schedule(renamed, cron="@daily", arguments={"org_id": ORG})
    synchronize(registry)
    CronSchedule.objects.filter(name="sync").update(name=old_name, tenant_id=0, enabled=False)

    synchronize(registry)

    assert CronSchedule.objects.get(name="sync").enabled == is_enabled


@pytest.mark.parametrize("is_enabled", [False, True])
def test_a_renamed_schedule_that_had_its_tenant_inherits_nothing(declare, is_enabled):
    renamed = declare(name="sync", former_names=["pull"], tenant_by="org_id")(by_uuid)
    schedule(renamed, cron="@daily", arguments={"org_id": ORG})
    synchronize(registry)
    rows = CronSchedule.objects.filter(name="sync")
    factories.CronScheduleFactory(name="pull", owner=rows.get().owner, enabled=not is_enabled)
    rows.update(name="pull", enabled=is_enabled)

    synchronize(registry)

    assert rows.get().enabled == is_enabled


def test_a_schedule_without_a_tenant_is_not_duplicated(sync):
    options = {"name": "daily", "cron": "@daily", "arguments": {"org_id": ORG}}
    operations.put_schedule(sync, tenant=0, **options)

    with pytest.raises(OperationError, match="daily"):
        operations.put_schedule(sync, **options)


def edit_schedule(client, sync):
    row = operations.put_schedule(sync, name="daily", cron="@daily", arguments={"org_id": ORG})
    return client.post(
        url("cronschedule", "change", row.pk), schedule_form(OTHER, tenant_id=row.tenant_id)
    )


def test_the_tenant_follows_an_edited_argument(sync, admin_client):
    operations.clone(sync.enqueue(ORG).id, {"org_id": OTHER})
    edit_schedule(admin_client, sync)
    fire_all()

    assert tenants() == [ORG, OTHER, OTHER]


def test_an_argument_gives_no_access_to_another_tenant(sync, settings, admin_client, admin_user):
    settings.PGJOBS = {"OPERATOR_TENANTS": f"{__name__}.only_org"}
    job = operations.enqueue(sync, {"org_id": ORG}, user=admin_user)
    operations.put_schedule(sync, name="daily", cron="@daily", arguments={"org_id": OTHER})

    with pytest.raises(OperationError, match=str(tenant_number(OTHER))):
        operations.clone(job.id, {"org_id": OTHER}, user=admin_user)
    admin_client.post(url("activejob", "enqueue") + "?job=sync", {"arg-org_id": OTHER})

    assert edit_schedule(admin_client, sync).status_code == 403
    assert tenants() == [ORG]
