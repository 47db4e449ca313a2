"""The diagnosis, the health check and the admin give the same reason for the same wait."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from django_pgjobs.models import JobWorker, Limit
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.monitoring.diagnosis import diagnose_row
from django_pgjobs.monitoring.wait_reasons import read_reasons
from tests import factories
from tests.admin.conftest import url
from tests.monitoring.backlogs import SECOND, ago, blocked, running_for, site
from tests.monitoring.diagnoses import reasons
from tests.night import ADMIN

__all__ = ["site"]

PAUSE = {"reason": "Bank is down", "until": "3h"}


@pytest.fixture(autouse=True)
def _holds_are_problems(site, settings):
    settings.PGJOBS = {**settings.PGJOBS, "HOLDS_FAIL_HEALTH": True}
    JobWorker.objects.update(concurrency=4)


def late(**fields):
    return factories.pending_job(scheduled_at=ago(), **fields)


def in_paused_queue():
    operations.pause("default", **PAUSE)
    return late()


def of_paused_name():
    operations.pause_job("payroll", **PAUSE)
    return blocked("job-pause payroll", job_name="payroll")


def of_paused_tenant():
    job = late(tenant_id=7)
    operations.pause_tenant(7)
    return job


def of_capped_tenant():
    factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=1)
    running_for(SECOND, tenant_id=7)
    return late(tenant_id=7)


def at_paused_limit():
    factories.LimitFactory(name="bank")
    Limit.objects.update(at_a_time_override=0)
    return blocked("limit bank")


def at_paused_key():
    factories.LimitFactory(name="bank")
    LimitOverride.objects.create(gate="limit bank/tenant 7", concurrency=0)
    return blocked("limit bank/tenant 7", tenant_id=7)


@pytest.mark.parametrize(
    ("stage", "words", "page"),
    [
        (in_paused_queue, ["Bank is down", "ends in 3 h"], "queueconfig/resume/?queue=default"),
        (of_paused_name, ["Bank is down", "ends in 3 h"], "activejob/resume-job/?job=payroll"),
        (of_paused_tenant, ["Tenant 7 is paused"], "tenantconfig/resume/?tenant=7"),
        (of_capped_tenant, ["cap of 1"], "tenantconfig/cap/?tenant=7&max_concurrent_jobs=1"),
        (at_paused_limit, ["resume it"], "limit/resume/?name=bank"),
        (at_paused_key, ["override"], "limit/bank/change/"),
    ],
)
def test_a_job_and_its_problem_have_the_same_facts_and_remedy(admin_client, stage, words, page):
    (reason,) = reasons(stage())
    ((problem, fix),) = admin_client.get(ADMIN).context["problems"]

    assert all(word in reason and word in problem.detail for word in words)
    assert reason.endswith(str(problem.remedies[0]))
    assert fix.url == ADMIN + page


@pytest.mark.parametrize(
    ("stage", "has_command"), [(in_paused_queue, True), (of_paused_name, False)]
)
def test_a_user_of_one_tenant_learns_only_how_long_a_pause_has_lasted(stage, has_command):
    (reason,) = diagnose_row(stage(), shows_errors=True, tenants=frozenset({0})).reasons

    assert "is paused" in reason
    assert " ago." in reason
    assert not any(word in reason for word in ("application code", "Bank is down", "3 h"))
    assert ("pgjobs_resume" in reason) is has_command


def test_the_job_list_names_the_first_reason_of_each_job(admin_client):
    jobs = [of_paused_tenant(), late(job_name="payroll"), late(queue_name="mail"), late()]
    operations.pause_job("payroll")
    operations.pause("mail")

    found = read_reasons(jobs)
    page = admin_client.get(url("activejob"), {"status": "pending"}).text

    assert [[reason.obstacle.name for reason in found[job.pk]] for job in jobs] == [
        ["PAUSED_TENANT"],
        ["PAUSED_JOB"],
        ["PAUSED_QUEUE", "UNSERVED_QUEUE"],
        [],
    ]
    assert [page.count(reason.label) for job in jobs for reason in found[job.pk]] == [1, 1, 1, 0]
