"""Nothing lifts a pause unless it says so, and a form that changes nothing says what holds."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import operations
from django_pgjobs.models import Limit, QueueConfig, TenantConfig
from django_pgjobs.models.job_names import JobPause
from tests import factories
from tests.admin.conftest import url
from tests.admin.walking import open_form, result_of

pytestmark = pytest.mark.django_db


def test_the_settings_of_a_tenant_are_deleted_only_while_it_is_not_paused(operator):
    TenantConfig.objects.create(pk=3, max_concurrent_jobs=2)
    page = url("tenantconfig", "delete", 3)
    assert "delete the settings of tenant" in operator.get(page).text
    form = open_form(operator, page)
    operations.pause_tenant(3)

    assert "resume it first" in str(result_of(operator, form.post(operator)))
    selected = {"action": "delete_selected", "_selected_action": 3, "post": "yes", "index": 0}
    operator.post(url("tenantconfig"), selected)
    assert TenantConfig.objects.get().is_paused

    operations.resume_tenant(3)
    told = result_of(operator, open_form(operator, page).post(operator))

    assert "settings were deleted" in str(told)
    assert not TenantConfig.objects.exists()


@pytest.mark.parametrize(
    ("model", "page"),
    [
        (QueueConfig, ("queueconfig", "pause", "queue=email")),
        (JobPause, ("activejob", "pause-job", "job=tests.mail")),
        (TenantConfig, ("tenantconfig", "pause", "tenant=3")),
    ],
)
def test_a_second_pause_says_which_end_holds(operator, model, page):
    page = f"{url(*page[:2])}?{page[2]}"
    assert "already paused" not in operator.get(page).text
    first, second = open_form(operator, page), open_form(operator, page)
    result_of(operator, first.post(operator, until="2099-01-05 09:00", reason="Test."))

    told = result_of(operator, second.post(operator, until="2h", reason="Test."))

    assert "Nothing was changed. It is already paused until" in str(told)
    assert "2099" in str(told)
    shown = operator.get(page).text
    assert "already paused until" in shown
    # A tenant's pause is extended with this form.
    assert ("Change end…" in shown) is (model is not TenantConfig)
    assert model.objects.get().paused_until.year == 2099


def test_the_end_of_a_job_names_pause_can_be_changed(operator):
    operations.pause_job("tests.mail", until="5d")
    page = f"{url('activejob', 'change-pause-job')}?job=tests.mail"
    assert page in operator.get(f"{url('activejob', 'name')}?job=tests.mail").text
    late = open_form(operator, page)

    open_form(operator, page).post(operator, until="2h", reason="Test.")

    assert JobPause.objects.get().paused_until < factories.server_now() + timedelta(hours=3)
    operations.resume_job("tests.mail")
    assert "is not paused" in str(result_of(operator, late.post(operator, reason="Test.")))
    assert not JobPause.objects.exists()


@pytest.mark.parametrize("is_paused_again", [False, True])
def test_resuming_a_limit_says_if_another_zero_remains(operator, is_paused_again):
    Limit.objects.create(name="crm", at_a_time=1, per_period=5, per_period_override=0, period="1s")
    form = open_form(operator, url("limit", "change", "crm"))
    if is_paused_again:
        Limit.objects.update(at_a_time_override=0)

    told = result_of(operator, form.post(operator, resume="on"))

    assert ("still paused" in str(told)) is is_paused_again
