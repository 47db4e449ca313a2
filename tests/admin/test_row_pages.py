"""The pages of one worker, breaker and limit, the list of queues, and text from users."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape

import pytest
from django.contrib.admin.utils import quote
from django.utils import timezone

from django_pgjobs.admin.common import timeouts
from django_pgjobs.admin.common.markup import without_controls
from tests import factories
from tests.admin.conftest import messages_of, url
from tests.admin.navigation import JOBS, ids

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _without_hurry(monkeypatch):
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")


def blocked_lists(client, response):
    """Return the job ids behind each link to blocked jobs."""
    links = re.findall(r'href="([^"]*status=blocked[^"]*)"', response.text)
    return [ids(client.get(unescape(link))) for link in links]


def test_a_worker_shows_its_jobs_to_users_who_may_view_jobs(operator, client_of):
    worker = factories.JobWorkerFactory()
    job = factories.running_job(worker=worker.pk)
    factories.running_job(worker="another")
    path = url("jobworker", "change", quote(worker.pk))

    assert [one.pk for one in operator.get(path).context["jobs"]] == [job.pk]
    assert url("jobworker", "drain") in operator.get(path).text
    limited = client_of("view_jobworker").get(path).text
    assert (job.job_name in limited, url("jobworker", "drain") in limited) == (False, False)
    assert client_of("view_activejob").get(path).status_code == 403


def test_a_worker_with_a_running_job_is_not_called_idle(operator):
    worker = factories.JobWorkerFactory(idle_since=timezone.now(), idle_queues=["default"])
    path = url("jobworker", "change", quote(worker.pk))
    assert "Idle since" in operator.get(path).text

    factories.running_job(worker=worker.pk)

    assert "Idle since" not in operator.get(path).text


def test_a_worker_that_has_left_leads_to_the_list(viewer, client_of):
    response = viewer.get(url("jobworker", "change", "gone"), follow=True)

    assert response.redirect_chain == [(url("jobworker"), 302)]
    assert "gone" in messages_of(response)[0]
    assert client_of().get(url("jobworker", "change", "gone")).status_code == 403


def test_slots_leave_out_pools_that_the_queues_do_not_use(viewer):
    slots = {"default": {"all": 10, "free": 4}}
    worker = factories.JobWorkerFactory(queues=["default"], concurrency=110, slots=slots)

    for path in (
        url("jobworker"),
        url("jobworker", "change", quote(worker.pk)),
        url("queueconfig", "change", "default"),
    ):
        text = viewer.get(path).text
        assert ("/ 10<" in text, "/ 110" in text) == (True, False), path


def test_a_breaker_shows_its_buttons_errors_and_blocked_jobs(operator, client_of):
    factories.BreakerFactory(name="erp", state="open", job_names=["tests.noop"])
    job = factories.ActiveJobFactory(status="blocked", held_by="breaker erp")
    factories.JobAttemptFactory(job_id=job.pk, fingerprint="f", error_class="a.ErpIsDown")
    path = url("breaker", "change", "erp")

    response, limited = operator.get(path), client_of("view_breaker").get(path)

    for text in ("ErpIsDown", url("breaker", "close"), "probe_breakers"):
        assert (text in response.text, text in limited.text) == (True, False), text
    assert blocked_lists(operator, response) == [[job.pk]]


@pytest.mark.slow
def test_limits_and_groups_link_to_the_jobs_that_they_block(operator, client_of):
    factories.LimitFactory(name="api", at_a_time=3)
    factories.LimitFactory(name="other", at_a_time=3)
    limited = factories.ActiveJobFactory(status="blocked", held_by='limit api/a "b"', held_cost=1)
    grouped = factories.ActiveJobFactory(status="blocked", held_by="group 0/customer-12")

    assert blocked_lists(operator, operator.get(url("limit"))) == [[limited.pk], [grouped.pk]]
    assert blocked_lists(operator, operator.get(url("limit", "change", "api"))) == [[limited.pk]]
    assert blocked_lists(operator, operator.get(url("limit", "change", "other"))) == []
    assert "customer-12" not in client_of("view_limit").get(url("limit")).text


def test_the_list_of_queues_has_declared_configured_and_used_ones(viewer, client_of):
    factories.PausedQueueFactory(queue_name="bulk")
    factories.pending_job(queue_name="typo")

    def names(client):
        return [queue.pk for queue, _row in client.get(url("queueconfig")).context["queues"]]

    assert names(viewer) == ["bulk", "default", "email", "typo"]
    assert names(client_of("view_queueconfig")) == ["bulk", "default", "email"]


def test_a_pause_lasts_until_it_is_resumed_unless_the_user_chooses_a_time(operator):
    page = operator.get(url("queueconfig", "pause"), {"queue": "email"})

    until = page.context["form"]["until"]
    assert (until.value(), until.field.required) == (None, False)


def test_the_rate_of_a_tenant_covers_only_the_time_since_it_became_busy(operator):
    finished = factories.server_now() - timedelta(minutes=10)
    for _ in range(10):
        factories.completed_job(tenant_id=7, completed_at=finished)
    factories.pending_job(tenant_id=7)

    (line,) = operator.get(url("tenantconfig")).context["tenants"]

    assert line.row.per_minute == pytest.approx(1, abs=0.3)


def test_a_list_shows_ids_and_cuts_errors_without_their_control_characters(operator):
    job = factories.dead_job(error_message="\x1b[31mred\x1b[0m \u202b" + "x" * 5_000)

    page = operator.get(JOBS, {"status": "dead"}).text
    file = operator.get(JOBS, {"status": "dead", "csv": "1"}).getvalue()

    assert f"#{job.pk}<" in page
    assert ("ValueError: red xxx" in page, "x" * 300 in page) == (True, False)
    assert b"\x1b" not in file


def test_form_values_keep_their_control_characters():
    kept = '<input value="a\u202b"><textarea>\x1b[0m</textarea>'

    assert without_controls(f"{kept}<p>a\u202bb</p>") == f"{kept}<p>ab</p>"
