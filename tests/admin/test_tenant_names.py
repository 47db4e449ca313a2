"""A site whose tenants have UUID keys: it passes them as they are, and reads their names."""

from __future__ import annotations

import json
from io import StringIO
from types import SimpleNamespace
from uuid import UUID

import pytest
from django.apps import apps
from django.contrib.auth.models import Group
from django.core.management import CommandError, call_command
from django.db import connection, models
from django.test.utils import CaptureQueriesContext, isolate_apps
from django.utils.functional import SimpleLazyObject

from django_pgjobs import ScheduleOptions, monitoring, operations, tenant_number
from django_pgjobs.checks import check_stored_schedules
from django_pgjobs.conf import get_settings, get_shards
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.models import ActiveJob, CronSchedule, Quota, TenantConfig
from django_pgjobs.monitoring.jobs.obstacles import explain_jobs_ahead
from django_pgjobs.monitoring.status.health import read_health, read_problems_of_tenants
from django_pgjobs.monitoring.status.problems import Kind, build_problem, with_tenant_names
from django_pgjobs.operations import tenant_names
from django_pgjobs.producer.options import EnqueueOptions
from django_pgjobs.producer.tenants import default_tenant
from tests import factories
from tests.admin.conftest import VIEW_ALL, url
from tests.admin.forms import SCHEDULE
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

with isolate_apps("django.contrib.auth"):

    class Organization(models.Model):
        id = models.UUIDField(primary_key=True)
        name = models.TextField()

        class Meta:
            app_label = "auth"

        def __str__(self):
            return self.name


TEA = Organization(UUID("0f8fad5b-d9cb-469f-a165-70867728950e"), "Tea Shop")
VINYL = Organization(UUID(int=2), "Vinyl")
TEA_ID, VINYL_ID = tenant_number(TEA.pk), tenant_number(VINYL.pk)


def current():
    return SimpleLazyObject(lambda: TEA)


def names(ids):
    return {TEA_ID: "Tea Shop"}


def only_tea(user):
    return [TEA]


@pytest.fixture
def jobs(settings):
    """Create the site's tenants, and return a job of each."""
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.Organization"}
    with connection.schema_editor() as editor:
        editor.create_model(Organization)
    Organization.objects.bulk_create([TEA, VINYL])
    return [factories.pending_job(tenant_id=tenant) for tenant in (TEA_ID, VINYL_ID)]


def printed(*args, **options):
    out = StringIO()
    call_command(*args, **options, stdout=out)
    return out.getvalue()


def listed(tenant):
    return printed("pgjobs_list", tenant=tenant)


@pytest.mark.parametrize(
    ("given", "tenant"),
    [
        (TEA.pk, TEA_ID),
        (TEA, TEA_ID),
        (Organization(TEA.pk.hex.upper()), TEA_ID),
        (Group(7), 7),
        (Group("7"), 7),
    ],
)
def test_a_uuid_or_an_instance_stands_for_its_id(given, tenant):
    job = factories.pending_job(tenant_id=tenant)
    factories.pending_job(tenant_id=8)

    assert EnqueueOptions().changed(tenant=given).tenant == tenant
    assert ScheduleOptions(cron="@daily", tenant=given).tenant == tenant
    assert operations.UnfinishedFilter(tenant=given).tenant == tenant
    assert ActiveJob.objects.of_tenant(given).get().pk == job.pk
    assert monitoring.error_groups(tenants=[given]) == []


def test_a_tenant_without_a_row_is_searched_once_a_minute(jobs, monkeypatch):
    late, new = Organization(UUID(int=3), "Late"), Organization(UUID(int=4), "New")
    late_id, new_id = tenant_number(late.pk), tenant_number(new.pk)
    monkeypatch.setattr(tenant_names, "monotonic", lambda: 0.0)
    assert tenant_names.read_tenant_names([late_id]) == {}

    new.save()
    assert tenant_names.read_tenant_names([late_id, new_id]) == {new_id: "New"}
    late.save()
    assert tenant_names.read_tenant_names([late_id]) == {}
    monkeypatch.setattr(tenant_names, "monotonic", lambda: 60.0)
    assert tenant_names.read_tenant_names([late_id]) == {late_id: "Late"}


def test_an_unsaved_instance_is_refused():
    with pytest.raises(InvalidOption, match="Group"):
        EnqueueOptions().changed(tenant=Group(name="new"))


def test_the_settings_take_uuids_and_instances(settings):
    shards = {"default": {"TENANTS": [TEA.pk, 7]}}
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current", "SHARDS": shards}

    assert default_tenant() == TEA_ID
    assert get_shards()["default"].tenants == {TEA_ID, 7}


@pytest.mark.parametrize("given", ["tea  SHOP", str(TEA.pk).upper(), TEA.pk, TEA, TEA_ID])
def test_a_command_takes_a_name_or_a_uuid(jobs, given):
    text = listed(given)

    assert "Tea Shop" in text
    assert "Vinyl" not in text


def test_a_name_from_a_function_is_found_among_the_tenants_with_jobs(jobs, settings):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.names"}

    assert "Tea Shop" in listed("Tea Shop")


def test_a_name_must_be_whole_and_unique_and_a_number_is_an_id(jobs):
    Organization.objects.bulk_create(
        [Organization(UUID(int=3), "vinyl"), Organization(UUID(int=4), str(TEA_ID))]
    )

    assert "Tea Shop" in listed(str(TEA_ID))
    with pytest.raises(CommandError, match="'Tea'"):
        listed("Tea")
    with pytest.raises(CommandError, match=str(VINYL.pk)):
        listed("Vinyl")


@pytest.mark.parametrize("text", ["Tea Shop", str(TEA.pk)])
def test_the_admin_finds_a_tenant_by_name_or_uuid(viewer, jobs, text):
    for query in ({"tenant": text}, {"q": f'tenant:"{text}"'}):
        rows = viewer.get(url("activejob"), query).context["rows"]
        assert [row[0].pk for row in rows] == [jobs[0].pk]
    assert viewer.get(url("tenantconfig"), {"q": text}).url.endswith(f"tenant={TEA_ID}")


def test_a_limited_user_cannot_tell_which_other_names_exist(viewer, settings, jobs):
    settings.PGJOBS = settings.PGJOBS | {"OPERATOR_TENANTS": f"{__name__}.only_tea"}

    def errors(name):
        query = {"tenant": name, "q": f'tenant:"{name}"'}
        form = viewer.get(url("activejob"), query).context["form"]
        return form.errors.as_text().replace(name, "")

    assert errors("Vinyl") == errors("Nobody") != errors("Tea Shop") == ""
    assert "Vinyl" not in viewer.get(url("activejob"), {"tenant": str(VINYL.pk)}).text


def test_pages_show_the_name_in_place_of_the_hash(admin_client, jobs):
    factories.CronScheduleFactory(tenant_id=TEA_ID)
    factories.ActiveJobFactory(status="blocked", held_by=f"group {TEA_ID}/a", tenant_id=TEA_ID)

    for address in (
        ADMIN,
        *map(url, ("activejob", "tenantconfig", "cronschedule", "limit")),
        url("activejob", "change", jobs[0].pk),
        url("activejob", "cancel") + f"?tenant={TEA.pk}",
        url("queueconfig", "change", "default"),
    ):
        assert "Tea Shop" in admin_client.get(address).text, address


def test_a_problem_names_its_only_tenant_and_all_names_are_read_together(jobs):
    for name, tenants in (("a", [TEA_ID]), ("b", [VINYL_ID]), ("c", [TEA_ID, VINYL_ID])):
        for tenant in tenants:
            factories.dead_job(job_name=name, fingerprint=name, tenant_id=tenant)

    with CaptureQueriesContext(connection) as queries:
        problems = read_health(connection.connection, get_settings()).problems
    own = read_problems_of_tenants(connection, get_settings(), [TEA_ID])

    details = {one.job_name: one.detail for one in problems}
    assert "Tea Shop" in details["a"]
    assert "Vinyl" in details["b"]
    assert "2 tenants" in details["c"]
    assert sum('"auth_organization"."name"' in query["sql"] for query in queries) == 1
    assert ["Tea Shop" in one.detail for one in own] == [True, True]


@pytest.mark.parametrize("given", [TEA.pk, TEA])
def test_models_save_and_find_a_uuid_or_an_instance(given):
    for weight in (20, 30):
        row, _ = TenantConfig.objects.update_or_create(
            tenant_id=given, defaults={"quota_weight": weight}
        )
        assert row.tenant_id == TEA_ID
    schedule = factories.CronScheduleFactory(tenant_id=8)
    schedule.tenant_id = given
    schedule.save()
    factories.CronScheduleFactory(tenant_id=8)
    del schedule.tenant_id

    assert schedule.tenant_id == TEA_ID
    assert TenantConfig.objects.get(pk__in=[given, VINYL]).quota_weight == 30
    assert CronSchedule.objects.filter(tenant_id=given).delete()[0] == 1
    assert CronSchedule.objects.get().tenant_id == 8


def test_every_tenant_field_takes_a_uuid():
    own = apps.get_app_config("django_pgjobs").get_models()
    fields = [field for model in own for field in model._meta.fields if field.name == "tenant_id"]

    assert {field.get_prep_value(TEA.pk) for field in fields} == {TEA_ID}


def test_an_admin_form_takes_a_uuid(admin_client):
    form = admin_client.get(url("quota", "add")).context["adminform"].form
    admin_client.post(url("quota", "add"), {"tenant_id": f" {TEA.pk} ", "max_backlog": 5})

    assert form.fields["tenant_id"].widget.input_type == "text"
    assert Quota.objects.get().tenant_id == TEA_ID


def test_commands_print_the_name_and_keep_the_id_in_json(jobs):
    factories.CronScheduleFactory(name="nightly", tenant_id=TEA_ID)

    assert "nightly of tenant Tea Shop: " in printed("pgjobs_schedules")
    assert "tenant: Tea Shop\n" in printed("pgjobs_show", jobs[0].pk)
    assert json.loads(printed("pgjobs_schedules", json=True))[0]["tenant"] == TEA_ID
    assert json.loads(printed("pgjobs_show", jobs[0].pk, json=True))["tenant"] == TEA_ID


def test_a_name_may_contain_a_comma(jobs):
    Organization.objects.filter(pk=VINYL.pk).update(name="Globex, Inc.")
    Organization.objects.create(pk=UUID(int=3), name=f"{TEA.pk},7")

    assert "Globex" in listed("Globex, Inc.")
    assert "nightly" not in printed("pgjobs_schedules", "--tenant", "Globex, Inc.")
    assert "Tea Shop" in listed(f"{TEA.pk},7")
    assert "Tea Shop" in listed("Tea Shop, 7")
    Organization.objects.create(pk=UUID(int=4), name="Globex, Inc.")
    with pytest.raises(CommandError, match="Several tenants") as refused:
        listed("Globex, Inc.")
    assert all(str(key) in str(refused.value) for key in (VINYL.pk, UUID(int=4)))


def test_a_warning_about_a_schedule_has_its_tenants_uuid_but_no_string_key(declare):
    @declare
    def report(pages=1): ...

    for tenant in (TEA.pk, "ann@example.com"):
        operations.put_schedule(report, name="monthly", cron="@monthly", tenant=tenant)
    CronSchedule.objects.update(payload={"removed": 1})

    (warning,) = check_stored_schedules(databases=["default"])

    assert f"of tenant {TEA.pk}" in warning.msg
    assert f"of tenant {tenant_number('ann@example.com')}" in warning.msg


def test_a_name_that_ends_with_a_period_gets_no_second_one(jobs):
    Organization.objects.filter(pk=VINYL.pk).update(name="Globex, Inc.")
    factories.dead_job(tenant_id=VINYL_ID)

    (problem,) = read_problems_of_tenants(connection, get_settings(), [VINYL_ID])

    assert problem.detail.startswith("Affects tenant Globex, Inc. ")


@pytest.mark.parametrize("has_more", [False, True])
def test_the_only_tenant_of_a_sample_is_named_with_a_doubt(jobs, has_more):
    sample = build_problem("", kind=Kind.DEAD_JOBS, tenants=[TEA_ID], has_more=has_more)

    (problem,) = with_tenant_names([sample])

    assert "Tea Shop" in problem.detail
    assert ("others" in problem.detail) == has_more


def test_a_place_in_line_ends_with_one_period(jobs):
    Organization.objects.filter(pk=VINYL.pk).update(name="Globex, Inc.")
    job = ActiveJob(pk=1, tenant_id=VINYL_ID, held_by="group a")

    (text,) = explain_jobs_ahead(SimpleNamespace(ahead=2), job)

    assert text.endswith("of tenant Globex, Inc.")


#: Forms that take a tenant: the URL, the field, other values, and the model of the new row.
TENANT_FORMS = [
    (url("quota", "add"), "tenant_id", {"max_backlog": 5}, Quota),
    (url("cronschedule", "add"), "tenant_id", SCHEDULE, CronSchedule),
    (f"{url('activejob', 'enqueue')}?job=tests.noop", "tenant", {}, ActiveJob),
]


@pytest.mark.parametrize("form", TENANT_FORMS)
def test_a_form_takes_the_name_of_a_tenant_that_the_user_may_see(jobs, client_of, settings, form):
    page, field, values, model = form
    settings.PGJOBS = settings.PGJOBS | {"OPERATOR_TENANTS": f"{__name__}.only_tea"}
    client = client_of("add_quota", "add_cronschedule", "run_schedule", "enqueue_job", *VIEW_ALL)
    model.objects.all().delete()

    refused = client.post(page, values | {field: "Vinyl"})
    client.post(page, values | {field: "tea shop"})

    assert "No tenant is named" in refused.text
    assert model.objects.get().tenant_id == TEA_ID
