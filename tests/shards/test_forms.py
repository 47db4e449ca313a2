"""The admin's forms act once, and keep what they have saved, also while a shard is down."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob, Limit, QueueConfig, TenantConfig
from django_pgjobs.operations import pause, resume
from tests.admin.conftest import definitions, url  # noqa: F401
from tests.admin.walking import open_form, result_of

from .conftest import ABROAD, down

pytestmark = [pytest.mark.usefixtures("shards"), pytest.mark.slow]


def test_a_job_for_another_shard_is_enqueued_once(admin_client):
    form = open_form(admin_client, f"{url('activejob', 'enqueue')}?job=tests.noop&shard=home")

    result_of(admin_client, form.post(admin_client, tenant=ABROAD))
    _, location, said = result_of(admin_client, form.post(admin_client, tenant=ABROAD))

    assert "already submitted" in str(said)
    page = admin_client.get(location, follow=True)
    assert f"/{ActiveJob.objects.using('eu').get().pk}/" in page.request["PATH_INFO"]
    assert page.status_code == 200
    assert ActiveJob.objects.using("eu").count() == 1


def test_a_pause_reaches_the_others_while_the_pages_shard_is_down(admin_client):
    form = open_form(admin_client, f"{url('queueconfig', 'pause')}?queue=email&shard=home")

    with down("home"):
        form.post(admin_client, reason="Test.")
    assert QueueConfig.objects.using("eu").get().paused

    form.post(admin_client, reason="Test.")
    assert QueueConfig.objects.using("home").get().paused


@pytest.mark.parametrize(("shown", "missing"), [("home", "eu"), ("eu", "home")])
def test_a_change_stays_on_the_shards_that_are_up(admin_client, shown, missing):
    for alias in ("home", "eu"):
        Limit.objects.using(alias).create(name="crm", at_a_time=1, period="1 s")
    limit = open_form(admin_client, f"{url('limit', 'change', 'crm')}?shard={shown}")
    queue = open_form(admin_client, f"{url('queueconfig', 'change', 'email')}?shard={shown}")

    with down(missing):
        told = result_of(admin_client, limit.post(admin_client, at_a_time_override="0"))
        queue.post(admin_client, target="1 min")

    assert f"only done on {shown}" in str(told)
    assert Limit.objects.using(shown).get().at_a_time_override == 0
    assert QueueConfig.objects.using(shown).get().target


def test_a_pause_is_changed_and_a_row_deleted_on_all_shards(admin_client):
    pause("email")
    page = f"{url('queueconfig', 'change-pause')}?queue=email&shard=eu"

    open_form(admin_client, page).post(admin_client, until="2h")
    assert QueueConfig.objects.using("home").get().paused_until

    resume("email")
    open_form(admin_client, f"{url('queueconfig', 'delete', 'email')}?shard=eu").post(admin_client)
    assert not any(QueueConfig.objects.using(alias).exists() for alias in ("home", "eu"))


def test_a_tenants_pages_keep_its_pause_on_its_own_shard(admin_client):
    def page(name):
        return f"{url('tenantconfig', name)}?tenant={ABROAD}&shard=eu"

    stale = open_form(admin_client, page("pause"))
    open_form(admin_client, page("pause")).post(admin_client, until="2099-01-05 09:00", reason="A")
    delete = f"{url('tenantconfig', 'delete', ABROAD)}?shard=eu"

    assert "2099" in str(result_of(admin_client, stale.post(admin_client, until="2h", reason="B")))
    refusal = admin_client.post(delete, {"post": "yes"}, follow=True).text
    assert "resume it first" in refusal
    assert "This tenant is paused" in refusal
    assert TenantConfig.objects.using("eu").get().is_paused

    open_form(admin_client, page("resume")).post(admin_client)
    open_form(admin_client, delete).post(admin_client)
    assert not any(TenantConfig.objects.using(alias).exists() for alias in ("home", "eu"))
