"""The overview and a redrive's progress page say what is paused, before any job is late."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from django_pgjobs.models import BulkAct
from tests import factories
from tests.admin.conftest import agree, url
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

NOTICE, REASON = "payroll is paused.", "A bad release."
RESUME = "/resume-job/?job=payroll"


def start_redrive(client):
    """Return the URL of the progress page of a redrive that waits for its trial jobs."""
    for _ in range(7):
        factories.dead_job(attempt=1, job_name="payroll", tenant_id=7)
    agree(client, client.get(url("completedjob", "redrive") + "?status=dead"), pace="trial")
    return url("auditentry", "change", BulkAct.objects.get().pk)


def shown(client, path):
    page = client.get(path)
    assert page.status_code == 200
    return [one for one in (NOTICE, REASON, RESUME) if one in page.text]


def test_a_paused_name_is_shown_until_it_is_resumed(operator, viewer, client_of):
    operations.pause_job("payroll", reason=REASON)
    paths = [ADMIN, start_redrive(operator)]

    for path in paths:
        assert shown(operator, path) == [NOTICE, REASON, RESUME]
        assert shown(viewer, path) == [NOTICE, REASON]
        assert shown(client_of("view_auditentry"), path) == []

    operator.post(f"{ADMIN}activejob{RESUME}", {"reason": "Fixed."})
    assert [shown(operator, path) for path in paths] == [[], []]


def test_a_pause_is_not_a_problem(operator):
    title = operator.get(ADMIN).context["title"]
    operations.pause_job("payroll")

    assert shown(operator, ADMIN) == [NOTICE, RESUME]
    assert operator.get(ADMIN).context["title"] == title


def test_a_redrive_shows_only_the_pauses_of_its_jobs(operator):
    operations.pause_job("other")
    for queue in ("default", "email"):
        factories.PausedQueueFactory(queue_name=queue)

    page = operator.get(start_redrive(operator)).text

    assert page.count("is paused.") == 1
    assert url("queueconfig", "resume") + "?queue=default" in page


def test_a_user_of_one_tenant_sees_no_reason(operator, settings):
    operations.pause_job("payroll", reason=REASON)
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    assert shown(operator, ADMIN) == []
    assert shown(operator, start_redrive(operator)) == [NOTICE]
