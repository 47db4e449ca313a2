"""What ``put_schedule()`` says about a current tenant, and about a start that has just passed."""

from __future__ import annotations

from contextvars import ContextVar
from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import job
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations import put_schedule
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

TENANT = ContextVar("tenant")


def current():
    return TENANT.get()


@pytest.fixture
def digest(monkeypatch):
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))

    @job(name="tests.digest")
    def digest(customer: int = 0) -> None: ...

    return digest


@pytest.fixture
def in_request(settings):
    """Return a function that makes a tenant the current one."""
    token = TENANT.set(None)

    def in_request(tenant):
        settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current"}
        TENANT.set(tenant)

    yield in_request
    TENANT.reset(token)


def test_a_schedule_that_ignores_the_current_tenant_is_refused(digest, in_request):
    in_request(7)

    with pytest.raises(InvalidSchedule, match="tenant=0"):
        put_schedule(digest, name="digest", cron="@daily")

    assert not CronSchedule.objects.exists()


def test_it_is_also_refused_in_a_job_of_a_tenant(digest):
    @job(name="tests.sign_up")
    def sign_up() -> None:
        put_schedule(digest, name="digest", cron="@daily")

    sign_up.using(tenant=7).enqueue()

    with pytest.raises(InvalidSchedule, match="tenant=0"):
        run_jobs()


@pytest.mark.parametrize(
    ("tenant", "options", "saved"), [(7, {"tenant": 7}, 7), (7, {"tenant": 0}, 0), (None, {}, 0)]
)
def test_a_tenant_that_is_clear_is_accepted(digest, in_request, tenant, options, saved):
    in_request(tenant)

    assert put_schedule(digest, name="digest", cron="@daily", **options).tenant_id == saved


def test_the_tenant_of_an_argument_is_accepted(digest, in_request):
    @job(name="tests.own_digest", tenant_by="customer")
    def own(customer: int) -> None: ...

    in_request(7)

    assert (
        put_schedule(own, name="digest", cron="@daily", arguments={"customer": 8}).tenant_id == 8
    )


def test_a_tenant_function_that_needs_a_request_does_not_stop_a_script(digest, settings):
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current"}

    assert put_schedule(digest, name="digest", cron="@daily").tenant_id == 0


def test_a_start_that_has_just_passed_warns_when_it_is_saved(digest):
    options = {"name": "invoice", "every": "30 days", "start_at": datetime.now(UTC)}

    with pytest.warns(RuntimeWarning, match="start_at.*'invoice'") as caught:
        put_schedule(digest, **options)
    put_schedule(digest, **options, priority=3)

    assert [warning.filename for warning in caught] == [__file__]
    assert CronSchedule.objects.get().priority == 3


@pytest.mark.parametrize("ahead", [timedelta(days=-10), timedelta(hours=1)])
def test_an_old_or_a_future_start_does_not_warn(digest, recwarn, ahead):
    put_schedule(digest, name="invoice", every="30 days", start_at=datetime.now(UTC) + ahead)

    assert not recwarn
