"""The overview of the admin."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape

import pytest
import time_machine
from django.db import connections
from django.urls import reverse
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgjobs.admin.common import timeouts
from django_pgjobs.admin.jobs.facts import read_row_details
from django_pgjobs.admin.overview import page as overview
from django_pgjobs.admin.overview.hosts import read_hosts
from django_pgjobs.models import JobWorker, QueueConfig
from django_pgjobs.monitoring.status import health, problems
from tests import factories
from tests.admin.conftest import VIEW_ALL, messages_of, url


@pytest.fixture
def overview_url():
    return reverse("admin:app_list", args=["django_pgjobs"])


def pause_with_a_job(name="email"):
    """Pause a queue and leave a job in it."""
    now = factories.server_now()
    factories.PausedQueueFactory(queue_name=name, paused_at=now, paused_by="anna")
    factories.pending_job(queue_name=name, scheduled_at=now - timedelta(minutes=43))


def texts_of(response):
    """Return the problems that a page shows."""
    return [problem.text for problem, _ in response.context["problems"]]


def test_a_new_project_is_told_how_to_start(operator, overview_url):
    page = operator.get(overview_url)

    (problem,) = texts_of(page)
    assert "maintenance" in problem
    assert "manage.py pgjobs_worker" in page.text


@pytest.mark.slow
def test_a_forgotten_queue_comes_first_and_its_button_resumes_it(operator, overview_url):
    pause_with_a_job()
    response = operator.get(overview_url)

    assert re.search("email.*paused.*1 job", texts_of(response)[0])
    (_, fix), *_rest = response.context["problems"]
    done = operator.post(fix.url, {"queue": "email"}, follow=True)
    (message,) = messages_of(done)
    assert "email" in message
    assert not QueueConfig.objects.get().paused


def test_dead_jobs_lead_to_their_redrive(operator, overview_url):
    factories.dead_job(fingerprint="f", error_class="builtins.KeyError")
    factories.dead_job(fingerprint="f", completed_at=factories.server_now() - timedelta(days=9))

    response = operator.get(overview_url)

    fix = next(one for problem, one in response.context["problems"] if "KeyError" in problem.text)
    assert operator.get(fix.url).context["seen"].count == 1


def test_a_queue_is_linked_whatever_its_name(viewer, overview_url):
    pause_with_a_job("sms_25")

    (row,) = viewer.get(overview_url).context["queues"]

    assert viewer.get(row.address).context["config"].paused


def test_a_capped_count_has_a_plus_sign(viewer, overview_url, monkeypatch):
    monkeypatch.setattr(problems, "COUNT_AT_MOST", 2)
    pause_with_a_job()
    factories.pending_jobs(2, queue_name="email")

    page = viewer.get(overview_url).content.decode()

    assert "2+ jobs" in page
    assert ">2+</a>" in page


@pytest.mark.slow
def test_open_tabs_share_cached_results_but_a_page_load_reads_fresh_ones(viewer, overview_url):
    def queues(**headers):
        return len(viewer.get(overview_url, headers=headers).context["queues"])

    with time_machine.travel(factories.server_now(), tick=False) as clock:
        assert (queues(), queues(x_pgjobs_live="1")) == (0, 0)
        pause_with_a_job("first")
        assert queues(x_pgjobs_live="1") == 0
        clock.shift(4)
        assert queues(x_pgjobs_live="1") == 1
        pause_with_a_job("second")
        assert (queues(), queues(x_pgjobs_live="1")) == (2, 2)


def test_a_new_error_is_not_hidden_by_many_older_ones(viewer, overview_url, monkeypatch):
    monkeypatch.setattr(health, "COUNT_AT_MOST", 2)
    for error in ("OldError", "OldError", "NewError"):
        factories.dead_job(fingerprint=error, error_class=error)

    assert any("NewError" in text for text in texts_of(viewer.get(overview_url)))


def test_a_queue_shows_what_it_has_done_in_the_last_hour(viewer, overview_url, connection):
    connection.execute(
        "INSERT INTO queue_minutes "
        "SELECT date_trunc('minute', now()) - n * interval '1 min', 'email', 30, 1, 0 "
        "FROM generate_series(0, 9) AS n"
    )

    (row,) = viewer.get(overview_url).context["queues"]

    assert (row.state.queue_name, row.went, row.failed, row.dead) == ("email", 30, 10, 0)


def test_a_read_only_user_gets_no_buttons(viewer, overview_url):
    pause_with_a_job()
    factories.dead_job(fingerprint="f")

    response = viewer.get(overview_url)

    assert len(texts_of(response)) > 1
    assert b"<button" not in response.content.split(b'id="pgjobs"')[1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("missing", "word"),
    [("activejob", "paused"), ("completedjob", "dead"), ("jobworker", "unresponsive")],
)
def test_a_problem_needs_the_permission_to_view_its_subject(
    client_of, overview_url, connection, missing, word
):
    pause_with_a_job()
    factories.dead_job(fingerprint="f")
    factories.dead_job(fingerprint="f")
    connection.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
        "started_at, heartbeat_at) "
        "VALUES ('dead', 'media-2', 7711, '{default}', 8, 1, now(), now() - interval '3 min')"
    )
    factories.running_job(worker="dead")
    everything = client_of(*VIEW_ALL).get(overview_url)
    others = [name for name in VIEW_ALL if name != f"view_{missing}"]

    page = client_of(*others).get(overview_url)

    (problem,) = [text for text in texts_of(everything) if word in text]
    assert problem in strip_tags(unescape(everything.text))
    assert word not in " ".join(texts_of(page))
    assert problem not in strip_tags(unescape(page.text))


@pytest.mark.slow
def test_a_section_that_takes_too_long_is_left_out(operator, overview_url, monkeypatch):
    def sleep():
        connections["default"].cursor().execute("SELECT pg_sleep(60)")

    monkeypatch.setattr(overview, "read_hosts", sleep)
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "500ms")

    assert operator.get(overview_url).context["hosts"] is None


def test_a_fast_web_server_clock_does_not_make_workers_unresponsive(connection, monkeypatch):
    connection.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
        "started_at, heartbeat_at) "
        "VALUES ('alive', 'media-2', 7711, '{default}', 8, 1, now(), now() + interval '10 min')"
    )
    later = timezone.now() + timedelta(hours=1)
    monkeypatch.setattr(timezone, "now", lambda: later)

    assert read_hosts().unresponsive == 0
    assert not read_row_details([], shows_payloads=False, is_limited=False).unresponsive


@pytest.mark.parametrize(("last_seen", "is_shown"), [("-3 min", True), ("10 min", False)])
def test_a_running_job_says_when_its_worker_is_unresponsive(operator, last_seen, is_shown):
    with connections["default"].cursor() as cursor:
        cursor.execute(
            "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
            "started_at, heartbeat_at) "
            "VALUES ('w', 'media-2', 7711, '{default}', 8, 1, now(), now() + %s::interval)",
            [last_seen],
        )
    job = factories.running_job(worker="w")

    page = operator.get(url("activejob", "change", job.pk)).content.decode()

    assert ("unresponsive" in page) is is_shown


class TestAForgottenDrain:
    @pytest.fixture
    def job(self, db):
        factories.JobWorkerFactory(queues=["default"], is_draining=True)
        return factories.pending_job(scheduled_at=factories.server_now() - timedelta(minutes=2))

    def test_is_a_problem_that_leads_to_the_workers(self, operator, overview_url, job):
        page = operator.get(overview_url)

        (problem, fix), *_rest = page.context["problems"]
        assert re.search("default.*draining.*1 job", problem.text)
        assert fix.url == url("jobworker")
        assert [(host.draining, host.slots) for host in page.context["hosts"].hosts] == [(1, 0)]

    @pytest.mark.parametrize(("permission", "seen"), [("view_activejob", 1), ("view_breaker", 0)])
    def test_has_no_link_for_users_who_may_view_only_jobs(
        self, client_of, overview_url, job, permission, seen
    ):
        problems = client_of(permission).get(overview_url).context["problems"]

        assert [fix for problem, fix in problems if problem.is_error] == [None] * seen

    def test_is_no_problem_while_another_worker_claims(self, operator, overview_url, job):
        factories.JobWorkerFactory(queues=["default"])

        (problem,) = texts_of(operator.get(overview_url))
        assert "maintenance" in problem

    @pytest.mark.slow
    def test_is_shown_on_every_page_that_explains_a_wait(self, operator, job):
        detail = operator.get(url("activejob", "change", job.pk)).text

        assert "draining" in detail
        assert "workers are draining" in operator.get(url("activejob"), {"status": "pending"}).text
        assert ">draining<" in operator.get(url("queueconfig", "change", "default")).text


def test_a_drain_names_the_queues_that_it_leaves_without_a_worker(operator):
    worker = factories.JobWorkerFactory(queues=["default", "email", "hooks"])
    factories.JobWorkerFactory(queues=["default"])
    factories.JobWorkerFactory(queues=["email"], is_draining=True)

    page = operator.get(url("jobworker", "drain"), {"id": worker.pk})

    assert ": email, hooks." in page.text


def test_a_worker_of_another_release_is_marked(operator, settings):
    settings.PGJOBS = {"RELEASE": "v4"}
    factories.JobWorkerFactory(release="v4")
    current = operator.get(url("jobworker")).text.count("release")
    JobWorker.objects.update(release="v2")

    assert operator.get(url("jobworker")).text.count("release") == current + 1


@pytest.mark.slow
def test_a_locked_table_is_named_before_the_maintenance_process_has_seen_it(
    admin_client, overview_url, connection, monkeypatch, shipped_admin_timeout
):
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", shipped_admin_timeout)
    with connection.transaction():
        connection.execute("LOCK jobs_active")
        page = admin_client.get(overview_url)

    ((problem, _fix),) = page.context["problems"]
    assert "jobs_active" in problem.text
    assert f"SELECT pg_terminate_backend({connection.info.backend_pid});" in problem.detail
