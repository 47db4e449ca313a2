"""A limited user can't name another tenant in a ``tenant_by`` argument, under their own label."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from django_pgjobs import operations
from django_pgjobs.exceptions import InvalidSchedule, OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, CronSchedule
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db

OWN, FOREIGN = 7, 2
DAILY = {"name": "daily", "cron": "@daily", "tenant": OWN}
SCHEDULE = {
    "name": "daily",
    "cron_expression": "@daily",
    "timezone": "UTC",
    "job_name": "sync",
    "catch_up": "skip",
    "catch_up_limit": "100",
    "overlap": "allow",
    "jitter": "0",
}


@pytest.fixture(autouse=True)
def sync(declare):
    @declare(name="sync", tenant_by="org")
    def sync(org=FOREIGN): ...

    return sync


@pytest.fixture
def limited(settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}


def form(arguments, **changes):
    return SCHEDULE | {"tenant_id": OWN, "payload": json.dumps(arguments)} | changes


@pytest.fixture(params=["enqueue", "put_schedule", "form"])
def is_accepted(request, sync, admin_user, admin_client):
    def is_accepted(arguments):
        if request.param == "enqueue":
            with suppress(OperationError):
                operations.enqueue(sync, arguments, tenant=OWN, user=admin_user)
        elif request.param == "put_schedule":
            with suppress(InvalidSchedule, PermissionRequired):
                operations.put_schedule(sync, arguments=arguments, user=admin_user, **DAILY)
        else:
            admin_client.post(url("cronschedule", "add"), form(arguments))
        rows = [*ActiveJob.objects.all(), *CronSchedule.objects.filter(job_name="sync")]
        assert {row.tenant_id for row in rows} <= {OWN}
        return bool(rows)

    return is_accepted


@pytest.mark.parametrize("arguments", [{"org": FOREIGN}, {"org": "2"}, {"org": [FOREIGN]}, {}])
def test_another_tenant_is_refused(limited, is_accepted, arguments):
    assert not is_accepted(arguments)


@pytest.mark.parametrize("org", [OWN, None])
def test_the_users_own_tenant_or_none_is_accepted(limited, is_accepted, org):
    assert is_accepted({"org": org})


@pytest.mark.parametrize("org", [FOREIGN, [FOREIGN]])
def test_an_unlimited_user_can_override_the_tenant(is_accepted, org):
    assert is_accepted({"org": org})


def test_a_limited_user_can_edit_a_schedule_and_keep_its_argument(limited, sync, admin_client):
    row = operations.put_schedule(sync, arguments={"org": FOREIGN}, **DAILY)

    edited = form({"org": FOREIGN}, cron_expression="@hourly")
    response = admin_client.post(url("cronschedule", "change", row.pk), edited)

    assert response.status_code == 302
