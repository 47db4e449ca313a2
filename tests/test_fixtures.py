"""The queue keeps working after ``loaddata``."""

from __future__ import annotations

from uuid import UUID

import pytest
from django.core.management import call_command
from django.core.serializers.base import DeserializedObject
from django.db import IntegrityError

from django_pgjobs import get_job, operations, schedule
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import TenantKeyUnknown
from django_pgjobs.models import ActiveJob, CronSchedule, JobCursor
from django_pgjobs.models.internal import JobPlace
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from tests import factories
from tests.releases.schemas import revert_to_previous_release
from tests.store.rows import add_position, select

pytestmark = pytest.mark.django_db

ORG = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")


def load(instance):
    DeserializedObject(instance).save()


def next_value(sequence):
    return factories.query_value(f"SELECT nextval('{sequence}')")


def test_no_loaded_id_is_issued_again():
    for kind in (
        factories.ActiveJobFactory,
        factories.CompletedJobFactory,
        factories.JobBatchFactory,
    ):
        row = kind.build(id=next_value("jobs_id") + 5)

        load(row)

        assert next_value("jobs_id") > row.id


def test_the_next_fencing_token_is_above_all_loaded_ones():
    for row in (
        factories.running_job(),
        factories.JobAttemptFactory.build(job_id=1),
        JobCursor(job_id=1),
    ):
        row.fence_token = factories.next_token() + (5 << 16)

        load(row)

        assert factories.next_token() > row.fence_token


def test_a_loaded_position_replaces_the_jobs_own_and_precedes_new_ones():
    position = next_value("jobs_place") + 5
    add_position("group a", 1, 1)
    add_position("group a", 2, 2)

    load(JobPlace(gate="group a", job_id=1, place=-position))

    assert select("job_id, place", "job_places") == [(1, -position), (2, 2)]
    assert next_value("jobs_place") > position


def test_a_loaded_schedule_replaces_only_the_declared_one_with_its_name_and_tenant():
    for name, tenant in [("a", 0), ("a", 7), ("b", 0)]:
        factories.CronScheduleFactory(name=name, tenant_id=tenant, owner="project")

    load(factories.CronScheduleFactory.build(name="a"))

    found = select("name, tenant_id, owner", "cron_schedules")
    assert found == [("a", 0, ""), ("a", 7, "project"), ("b", 0, "project")]
    with pytest.raises(IntegrityError):
        load(factories.CronScheduleFactory.build(name="a"))


@pytest.fixture
def report(declare):
    @declare(name="report")
    def report():
        pass

    return report


def copy_schedules(folder):
    """Dump the schedules, and load them into a table as ``migrate`` leaves it."""
    dump = str(folder / "schedules.json")
    synchronize(registry)
    call_command("dumpdata", "django_pgjobs.CronSchedule", output=dump)
    CronSchedule.objects.all().delete()
    synchronize(registry)
    call_command("loaddata", dump)


def fire(tenant):
    operations.run_schedule(CronSchedule.objects.get(name="daily", tenant_id=tenant).pk)
    return get_job(ActiveJob.objects.latest("pk").pk)


def test_loaded_schedules_have_the_tenant_keys_that_the_code_declares(report, tmp_path):
    tenants = [ORG, UUID(int=1), 2**60, 7]
    for tenant in tenants:
        schedule(report, name="daily", cron="@daily", tenant=tenant)

    copy_schedules(tmp_path)

    assert [fire(tenant).tenant for tenant in tenants] == tenants


@pytest.mark.parametrize("tenant", [ORG, 2**60])
def test_an_undeclared_schedule_has_no_key_until_it_is_put_again(report, tmp_path, tenant):
    schedule(report, name="daily", cron="@daily", tenant=UUID(int=1))
    operations.put_schedule(report, name="daily", cron="@daily", tenant=tenant)

    copy_schedules(tmp_path)

    with pytest.raises(TenantKeyUnknown):
        _ = fire(tenant).tenant
    operations.put_schedule(report, name="daily", cron="@daily", tenant=tenant)
    assert fire(tenant).tenant == tenant


def test_a_declared_schedule_loads_before_its_key_has_a_column(report, tmp_path):
    revert_to_previous_release()
    schedule(report, name="daily", cron="@daily", tenant=ORG)

    copy_schedules(tmp_path)

    assert fire(ORG).status == "pending"
