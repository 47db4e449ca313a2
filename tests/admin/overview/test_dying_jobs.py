"""The overview during a bad release: pausing the jobs that die, and following their redrive."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import BulkAct, CompletedJob
from django_pgjobs.operations import bulk
from django_pgjobs.operations.filters import UnsuccessfulFilter
from tests import factories
from tests.admin.conftest import agree, url
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

PAUSE = "/pause-job/?job=tests.noop"
ADVICE, NOTICE = "then retry the job", "A retry is under way"


@pytest.fixture(autouse=True)
def _dead_jobs(db):
    for _ in range(7):
        factories.dead_job(attempt=1, job_name="tests.noop", fingerprint="f1")
    died(minutes=1)


def died(**ago):
    CompletedJob.objects.update(completed_at=factories.server_now() - timedelta(**ago))


def redrive(**wanted):
    return bulk.ask(None, "redrive", UnsuccessfulFilter(**wanted), total=7)


def test_dying_jobs_can_be_paused_once(operator, viewer):
    assert PAUSE in operator.get(ADMIN).text
    assert PAUSE not in viewer.get(ADMIN).text

    operator.post(f"{ADMIN}activejob{PAUSE}", {"reason": "A bad release."})

    assert PAUSE not in operator.get(ADMIN).text


def test_jobs_that_have_stopped_dying_need_no_pause(operator):
    died(hours=1)

    assert PAUSE not in operator.get(ADMIN).text


def test_a_redrive_replaces_the_advice_until_it_ends(operator):
    fix = next(fix for one, fix in operator.get(ADMIN).context["problems"] if one.name == "f1")
    agree(operator, operator.get(fix.url), pace="trial")
    action = BulkAct.objects.get()

    page = operator.get(ADMIN).text
    assert f"{NOTICE}: 5 of 7" in page
    assert url("auditentry", "change", action.pk) in page
    assert ADVICE not in page

    bulk.stop(None, action.pk)
    page = operator.get(ADMIN).text
    assert NOTICE not in page
    assert ADVICE in page


@pytest.mark.parametrize(
    "wanted",
    [{"job": "other"}, {"fingerprint": "f2"}, {"queue": "email"}, {"status": "cancelled"}],
)
def test_a_redrive_of_other_jobs_leaves_the_advice(operator, wanted):
    redrive(**wanted)

    page = operator.get(ADMIN).text

    assert NOTICE in page
    assert ADVICE in page


def test_jobs_that_died_outside_its_period_still_need_a_redrive(operator):
    now = factories.server_now()
    redrive()
    BulkAct.objects.update(asked_at=now - timedelta(hours=1))
    redrive(until=now - timedelta(hours=1))
    redrive(since=now + timedelta(hours=1))

    assert ADVICE in operator.get(ADMIN).text


def test_a_redrive_is_hidden_from_users_who_may_not_see_its_jobs(client_of, operator, settings):
    redrive()
    assert NOTICE not in client_of("view_jobworker").get(ADMIN).text

    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    assert NOTICE not in operator.get(ADMIN).text
