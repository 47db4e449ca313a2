"""What the admin says about tenants while a rate-limited API is down."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape
from urllib.parse import urljoin

import pytest

from django_pgjobs import operations
from django_pgjobs.admin import tenant_pages
from django_pgjobs.admin.common import timeouts
from django_pgjobs.conf import get_settings
from django_pgjobs.models import JobAttempt
from django_pgjobs.monitoring.status import health, lateness
from django_pgjobs.store.monitoring import lists
from tests import factories
from tests.admin.conftest import url
from tests.admin.navigation import next_of, page_of
from tests.monitoring.backlogs import ago, blocked, failing, problems_of, set_up_site
from tests.night import ADMIN

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _no_timeout(monkeypatch):
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")


def retrying(response):
    """Return the text of each retrying job's cells, by id."""
    return {row[0].pk: str(row[-1]) for row in response.context["sections"][1].rows}


def test_the_page_has_every_unfinished_job_that_has_failed(operator, viewer):
    once = {"tenant_id": 7, "attempt": 1, "claims": 3}
    jobs = [
        factories.pending_job(**once),
        factories.running_job(tenant_id=7, attempt=2),
        factories.waiting_job("failed", due_in=timedelta(hours=1), **once),
        factories.waiting_job("retryable", due_in=timedelta(hours=1), **once),
        *(blocked("limit crm", **once) for _ in range(7)),
    ]
    for job in jobs:
        factories.JobAttemptFactory(job_id=job.pk, claim=2, error_message="CRM is down")
        factories.JobAttemptFactory(job_id=job.pk, claim=3, outcome="snoozed")
    factories.running_job(tenant_id=7)
    blocked("limit crm", tenant_id=7)

    first = operator.get(page_of(7))

    assert list(retrying(first)) == [job.pk for job in jobs[:10]]
    assert all("CRM is down" in cells for cells in retrying(first).values())
    assert list(retrying(operator.get(next_of(first)))) == [jobs[10].pk]
    assert "CRM is down" not in viewer.get(f"{page_of(7)}&after=nonsense").text


def test_the_list_of_retries_and_retry_now_lead_to_blocked_retries(operator):
    query = {"status": "failed", "job": "crm.sync"}
    blocked("limit crm", job_name="other")
    assert "Blocked jobs" not in operator.get(url("activejob"), query).text
    job = blocked("limit crm", job_name="crm.sync", attempt=2, claims=2, max_attempts=7)

    for page in (url("activejob"), url("activejob", "reschedule")):
        (link,) = re.findall(r'href="([^"]+)">Blocked jobs', operator.get(page, query).text)
        listed = operator.get(urljoin(page, unescape(link)))

        assert [row[0].pk for row in listed.context["rows"]] == [job.pk]
        assert "2 / 7" in listed.text
        assert "Blocked jobs" not in operator.get(page, {"status": "pending"}).text


def test_tenants_that_are_counted_in_a_sample_have_a_plus(connection, monkeypatch):
    set_up_site(connection)
    for tenant in range(1, 7):
        failing(attempts=3, tenant_id=tenant)
        blocked("limit crm", tenant_id=tenant)
        factories.dead_job(tenant_id=tenant)

    def counts():
        return [problem.detail.split()[1] for problem in problems_of(connection)]

    assert counts() == ["6"] * 3
    monkeypatch.setattr(lateness, "_ATTEMPTS_EACH", 4)
    monkeypatch.setattr(lateness, "COUNT_AT_MOST", 5)
    monkeypatch.setattr(health, "COUNT_AT_MOST", 5)
    assert counts() == ["5+", "2+", "5+"]


def test_a_limited_user_sees_only_their_own_failing_jobs(operator, settings, monkeypatch):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    monkeypatch.setattr(lateness, "_ATTEMPTS_EACH", 4)
    failing(attempts=3, tenant_id=70)
    failing(attempts=3, tenant_id=7)
    failing(attempts=3, tenant_id=70)
    JobAttempt.objects.update(finished_at=ago())
    failing(attempts=5, tenant_id=70)
    JobAttempt.objects.filter(tenant_id=70).update(error_message="foreign")
    failing(attempts=1, tenant_id=7, fingerprint="once")

    ((problem, _fix),) = operator.get(ADMIN).context["problems"]

    assert (problem.kind, problem.size, problem.message) == ("failing", 1, "secret")
    assert "2.0" not in problem.detail
    assert "+" not in problem.text


def test_a_limited_user_has_a_bounded_sample_of_unmuted_failures(connection, monkeypatch):
    monkeypatch.setattr(lateness, "COUNT_AT_MOST", 6)
    for tenant in (7, 7, 70):
        failing(attempts=3, tenant_id=tenant)

    (problem,) = health.read_problems_of_tenants(connection, get_settings(), [7])
    operations.mute_error("f")

    assert problem.text.startswith("1+ ")
    assert not health.read_problems_of_tenants(connection, get_settings(), [7])


def test_the_longest_wait_includes_blocked_jobs_that_are_due(viewer, connection, monkeypatch):
    for module in (lists, tenant_pages):
        monkeypatch.setattr(module, "TENANTS_AT_MOST", 3)
    blocked("job 1", tenant_id=1, due=timedelta(days=1))
    blocked("limit crm", tenant_id=2, due=-timedelta(days=1))
    blocked("limit crm", tenant_id=3)
    factories.pending_job(tenant_id=4, scheduled_at=ago(timedelta(hours=1)))
    longest = blocked("limit crm", tenant_id=5, due=timedelta(hours=2))

    first = viewer.get(url("tenantconfig"))
    lines = [*first.context["tenants"], *viewer.get(next_of(first)).context["tenants"]]

    assert [line.row.tenant_id for line in lines] == [5, 4, 3, 1, 2]
    assert (lines[0].row.waiting_since, lines[0].reason) == (longest.scheduled_at, "blocked")
    # The metrics are about pending jobs.
    assert lists.list_tenants(connection, get_settings())[0].tenant_id == 4
