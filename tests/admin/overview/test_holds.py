"""The overview lists pauses and caps with who, why and their backlog, and resumes them."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import Limit
from django_pgjobs.models import AuditEntry, TenantConfig
from django_pgjobs.models import Limit as StoredLimit
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import change_limit, pause, pause_job
from tests import factories
from tests.admin.conftest import VIEW_ALL, messages_of, url
from tests.monitoring.backlogs import ago, blocked
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

REASON = "Unpaid <b>invoice</b>."
TENANT_FORM = {"tenant_id": 7, "quota_weight": 10, "priority_boost": 0}


@pytest.fixture(autouse=True)
def _limited_job(declare, settings):
    settings.PGJOBS = {"HOLDS_FAIL_HEALTH": False}

    @declare(limits=Limit("crm", per_day=50, per_tenant=True, by="account"))
    def sync(account=None):
        pass


def holds_of(client):
    return client.get(ADMIN).context["holds"]


def overrides():
    return list(LimitOverride.objects.order_by("gate").values_list("concurrency", "per_period"))


def test_a_paused_customer_is_listed_and_resumed_with_their_plan(admin_client, admin_user):
    change_limit("crm", tenant=7, concurrency=0, reason=REASON, user=admin_user)
    change_limit("crm", tenant=7, per_period=80, reason="An upgrade.")
    change_limit("crm", tenant=7, key="a", per_period=60)
    for key in ('7,"a"', '7,"b"', '70,"a"'):
        blocked(f"limit crm/tenant {key}")

    page = admin_client.get(ADMIN)
    (hold,) = page.context["holds"]
    assert (hold.actor, hold.reason, hold.jobs) == ("admin", REASON, 2)
    assert "Unpaid &lt;b&gt;invoice" in page.text
    assert admin_client.get(hold.url).status_code == 200
    assert overrides() == [(0, 80), (None, 60)]

    admin_client.post(hold.url, {"reason": "Paid."})

    assert overrides() == [(None, 80), (None, 60)]
    assert AuditEntry.objects.get(reason="Paid.").details == {"concurrency": "None"}
    assert holds_of(admin_client) == []


def test_resuming_a_limit_leaves_its_customers_paused(admin_client):
    change_limit("crm", tenant=7, concurrency=0)
    change_limit("crm", concurrency=3, per_period=0, reason=REASON)
    blocked('limit crm/tenant 8,"a"')

    for_all, _of_tenant = holds_of(admin_client)
    assert (for_all.reason, for_all.jobs) == (REASON, 1)
    admin_client.post(for_all.url)

    limit = StoredLimit.objects.get()
    assert (limit.at_a_time_override, limit.per_period_override) == (3, None)
    assert overrides() == [(0, None)]


def test_a_cap_is_listed_only_while_its_jobs_are_late(admin_client):
    factories.JobWorkerFactory(concurrency=4)
    change_limit("crm", tenant=7, per_period=5)
    change_limit("crm", tenant=8, per_period=500)
    factories.TenantConfigFactory(tenant_id=9, max_concurrent_jobs=1)
    assert holds_of(admin_client) == []

    for tenant in (7, 8):
        blocked(f'limit crm/tenant {tenant},"a"')
    for _ in range(2):
        factories.pending_job(tenant_id=9, scheduled_at=ago())

    of_tenant, of_key = holds_of(admin_client)
    assert (of_tenant.jobs, of_key.jobs) == (2, 1)
    assert admin_client.get(of_key.url).context["form"].initial["per_period"] == 5


def test_a_tenant_that_was_paused_in_its_form_is_listed_and_resumed(admin_client):
    factories.TenantConfigFactory(tenant_id=7)
    values = TENANT_FORM | {"max_concurrent_jobs": 0, "reason": REASON}
    admin_client.post(url("tenantconfig", "change", 7), values)
    for tenant, queue in ((7, "default"), (7, "mail"), (8, "mail")):
        factories.pending_job(tenant_id=tenant, queue_name=queue)

    (hold,) = holds_of(admin_client)
    assert (hold.actor, hold.reason, hold.jobs) == ("admin", REASON, 2)
    assert admin_client.get(hold.url).status_code == 200
    admin_client.post(hold.url, {"reason": "Paid."})

    assert TenantConfig.objects.get().max_concurrent_jobs is None
    assert AuditEntry.objects.get(reason="Paid.").tenants == [7]


def test_pauses_with_an_end_say_when_that_is(admin_client):
    until = ago(-timedelta(hours=3))
    pause("mail", reason=REASON, until=until)
    pause_job("payroll", reason=REASON, until=until)
    factories.pending_job(queue_name="mail", scheduled_at=ago())
    blocked("job-pause payroll")

    holds = holds_of(admin_client)

    assert [(one.reason, one.jobs, "ends in" in one.facts) for one in holds] == [
        (REASON, 1, True)
    ] * 2
    assert [admin_client.get(one.url).status_code for one in holds] == [200, 200]


def test_a_pause_that_is_a_problem_is_shown_once(admin_client):
    pause("mail")
    pause_job("payroll")
    assert len(holds_of(admin_client)) == 2

    factories.pending_job(queue_name="mail", scheduled_at=ago())
    blocked("job-pause payroll")
    assert holds_of(admin_client) == []


def test_the_hold_of_a_move_is_not_the_operators_to_lift(admin_client):
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=0)
    factories.query_value(
        "INSERT INTO tenant_holds (tenant_id, had_config) VALUES (7, false) RETURNING 1"
    )

    refused = admin_client.post(url("tenantconfig", "resume") + "?tenant=7")

    assert "on hold" in refused.text
    assert TenantConfig.objects.get().max_concurrent_jobs == 0
    assert holds_of(admin_client) == []


def test_each_part_of_a_hold_needs_its_permission(client_of):
    change_limit("crm", tenant=7, concurrency=0, reason=REASON)
    factories.TenantConfigFactory(tenant_id=8, max_concurrent_jobs=0)
    pause("mail")

    def shown(*permissions):
        return [(one.reason, bool(one.url)) for one in holds_of(client_of(*permissions))]

    assert shown("view_jobworker") == []
    for model in ("limit", "tenantconfig", "activejob"):
        assert shown(f"view_{model}") == [("", False)]
    assert shown("view_limit", "view_auditentry", "change_limit") == [(REASON, True)]


@pytest.mark.parametrize(
    "path",
    ["limit/resume/?name=crm", "tenantconfig/uncap/?tenant=7", "tenantconfig/cap/?tenant=7"],
)
def test_a_viewer_can_change_no_hold(viewer, path):
    change_limit("crm", concurrency=0)
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=0)

    assert viewer.get(ADMIN + path).status_code == 403


def test_a_user_of_one_tenant_can_change_only_its_cap(client_of, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    client = client_of(*VIEW_ALL, "change_tenantconfig", "add_tenantconfig")
    page = url("tenantconfig", "cap")

    assert client.get(page, {"tenant": 8}).status_code == 404
    client.post(f"{page}?tenant=7", {"max_concurrent_jobs": 2})

    assert list(TenantConfig.objects.values_list("pk", "max_concurrent_jobs")) == [(7, 2)]


def test_a_tenants_first_cap_needs_the_permission_to_change_settings_too(client_of):
    client = client_of(*VIEW_ALL, "add_tenantconfig")

    assert client.get(url("tenantconfig", "cap"), {"tenant": 7}).status_code == 403


def test_a_tenants_first_cap_needs_the_permission_to_add_its_settings(client_of):
    client = client_of(*VIEW_ALL, "change_tenantconfig")

    assert client.get(url("tenantconfig", "cap"), {"tenant": 7}).status_code == 403


@pytest.mark.parametrize(
    "path",
    [
        "limit/resume/?name=other",
        "limit/resume/?name=crm&key=%00",
        "tenantconfig/uncap/?tenant=",
        f"tenantconfig/cap/?tenant={2**63}",
    ],
)
def test_an_unknown_subject_is_not_found(admin_client, path):
    change_limit("crm", concurrency=0)

    assert admin_client.post(ADMIN + path).status_code == 404


class TestResumeNow:
    KEY_FORM = f"{ADMIN}limit/override/?name=crm&key=tenant+7"

    @pytest.mark.parametrize(("checked", "left"), [({"resume": "on"}, None), ({}, 0)])
    def test_ends_a_customers_pause(self, admin_client, checked, left):
        change_limit("crm", tenant=7, concurrency=0, per_period=80)

        admin_client.post(self.KEY_FORM, {"concurrency": 0, "per_period": 80, **checked})

        assert overrides() == [(left, 80)]

    def test_ends_the_pause_of_all_jobs(self, admin_client):
        change_limit("crm", concurrency=0, per_period=80)
        values = {"at_a_time_override": 0, "per_period_override": 80, "resume": "on"}

        admin_client.post(url("limit", "change", "crm"), values)

        limit = StoredLimit.objects.get()
        assert (limit.at_a_time_override, limit.per_period_override) == (None, 80)

    def test_keeps_a_zero_that_was_just_entered(self, admin_client):
        change_limit("crm", tenant=7, concurrency=3)

        admin_client.post(self.KEY_FORM, {"concurrency": 0, "resume": "on"})

        assert overrides() == [(0, None)]

    def test_warns_of_a_wider_pause(self, admin_client):
        change_limit("crm", concurrency=0)

        page = admin_client.post(self.KEY_FORM, {"resume": "on"}, follow=True)

        assert any("still paused" in text for text in messages_of(page))
