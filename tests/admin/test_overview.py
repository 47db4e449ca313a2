"""The overview of the admin."""

from __future__ import annotations

from datetime import timedelta

import pytest
import time_machine
from django.db import connections
from django.urls import reverse
from django.utils import timezone

from django_pgjobs.admin.common import timeouts
from django_pgjobs.admin.jobs.facts import read_facts
from django_pgjobs.admin.overview import page as overview
from django_pgjobs.admin.overview.hosts import read_hosts
from django_pgjobs.models import QueueConfig
from django_pgjobs.observability import health, problems
from tests import factories

from .conftest import VIEW_ALL, messages_of, url


@pytest.fixture
def address():
    return reverse("admin:app_list", args=["django_pgjobs"])


def forget_a_queue(name="email"):
    """Pause a queue and leave a job in it."""
    now = factories.server_now()
    factories.PausedQueueFactory(queue_name=name, paused_at=now, paused_by="anna")
    factories.pending_job(queue_name=name, scheduled_at=now - timedelta(minutes=43))


def texts_of(response):
    """Return the problems that a page shows."""
    return [problem.text for problem, _ in response.context["problems"]]


def test_a_new_site_is_told_how_to_begin(operator, address):
    page = operator.get(address).content.decode()

    assert "No maintenance runs." in page
    assert "manage.py pgjobs_worker --maintain" in page


def test_a_forgotten_queue_comes_first_and_its_button_resumes_it(operator, address):
    forget_a_queue()
    response = operator.get(address)

    assert texts_of(response)[0] == "Queue 'email' is paused, and 1 job is pending."
    (_, remedy), *_rest = response.context["problems"]
    done = operator.post(remedy.address, {"queue": "email"}, follow=True)
    assert messages_of(done) == ["Queue email goes on."]
    assert not QueueConfig.objects.get().paused


def test_dead_jobs_lead_to_their_redrive(operator, address):
    factories.dead_job(fingerprint="f", error_class="builtins.KeyError")
    factories.dead_job(fingerprint="f", completed_at=factories.server_now() - timedelta(days=9))

    response = operator.get(address)

    remedy = next(
        one for problem, one in response.context["problems"] if "KeyError" in problem.text
    )
    assert operator.get(remedy.address).context["seen"].count == 1


def test_a_queue_is_linked_whatever_its_name(viewer, address):
    forget_a_queue("sms_25")

    (row,) = viewer.get(address).context["queues"]

    assert viewer.get(row.address).context["config"].paused


def test_a_count_that_has_stopped_says_so(viewer, address, monkeypatch):
    monkeypatch.setattr(problems, "COUNT_AT_MOST", 2)
    forget_a_queue()
    factories.pending_jobs(2, queue_name="email")

    page = viewer.get(address).content.decode()

    assert "2+ jobs are pending" in page
    assert ">2+</a>" in page


def test_open_tabs_share_their_figures_but_an_opened_page_has_new_ones(viewer, address):
    def queues(**headers):
        return len(viewer.get(address, headers=headers).context["queues"])

    with time_machine.travel(factories.server_now(), tick=False) as clock:
        assert (queues(), queues(x_pgjobs_live="1")) == (0, 0)
        forget_a_queue("first")
        assert queues(x_pgjobs_live="1") == 0
        clock.shift(4)
        assert queues(x_pgjobs_live="1") == 1
        forget_a_queue("second")
        assert (queues(), queues(x_pgjobs_live="1")) == (2, 2)


def test_a_new_error_is_not_hidden_by_many_older_ones(viewer, address, monkeypatch):
    monkeypatch.setattr(health, "COUNT_AT_MOST", 2)
    for error in ("OldError", "OldError", "NewError"):
        factories.dead_job(fingerprint=error, error_class=error)

    assert "1 job of tests.noop is dead: NewError." in texts_of(viewer.get(address))


def test_a_queue_shows_what_it_has_done_in_the_last_hour(viewer, address, connection):
    connection.execute(
        "INSERT INTO queue_minutes "
        "SELECT date_trunc('minute', now()) - n * interval '1 min', 'email', 30, 1, 0 "
        "FROM generate_series(0, 9) AS n"
    )

    (row,) = viewer.get(address).context["queues"]

    assert (row.state.queue_name, row.went, row.failed, row.dead) == ("email", 30, 10, 0)


def test_who_may_only_look_gets_no_buttons(viewer, address):
    forget_a_queue()
    factories.dead_job(fingerprint="f")

    response = viewer.get(address)

    assert len(texts_of(response)) > 1
    assert b"<button" not in response.content.split(b'id="pgjobs"')[1]


@pytest.mark.parametrize(
    ("missing", "sentence"),
    [("activejob", "is paused"), ("completedjob", "are dead"), ("jobworker", "is silent")],
)
def test_nobody_sees_what_he_has_no_right_to(client_of, address, connection, missing, sentence):
    forget_a_queue()
    factories.dead_job(fingerprint="f")
    factories.dead_job(fingerprint="f")
    connection.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
        "started_at, heartbeat_at) "
        "VALUES ('dead', 'media-2', 7711, '{default}', 8, 1, now(), now() - interval '3 min')"
    )
    factories.running_job(worker="dead")
    everything = client_of(*VIEW_ALL).get(address).content.decode()
    others = [name for name in VIEW_ALL if name != f"view_{missing}"]

    page = client_of(*others).get(address).content.decode()

    assert sentence in everything
    assert sentence not in page


def test_a_section_that_takes_too_long_is_left_out(operator, address, monkeypatch):
    def sleep():
        connections["default"].cursor().execute("SELECT pg_sleep(60)")

    monkeypatch.setattr(overview, "read_hosts", sleep)
    monkeypatch.setattr(timeouts, "LONGEST", "500ms")

    assert operator.get(address).context["hosts"] is None


def test_a_site_whose_clock_is_ahead_calls_no_worker_silent(connection, monkeypatch):
    connection.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
        "started_at, heartbeat_at) "
        "VALUES ('alive', 'media-2', 7711, '{default}', 8, 1, now(), now() + interval '10 min')"
    )
    later = timezone.now() + timedelta(hours=1)
    monkeypatch.setattr(timezone, "now", lambda: later)

    assert read_hosts().silent == 0
    assert not read_facts([], shows_payloads=False, is_limited=False).silent


@pytest.mark.parametrize(("heard", "is_said"), [("-3 min", True), ("10 min", False)])
def test_a_running_job_says_when_its_worker_is_silent(operator, heard, is_said):
    with connections["default"].cursor() as cursor:
        cursor.execute(
            "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
            "started_at, heartbeat_at) "
            "VALUES ('w', 'media-2', 7711, '{default}', 8, 1, now(), now() + %s::interval)",
            [heard],
        )
    job = factories.running_job(worker="w")

    page = operator.get(url("activejob", "change", job.pk)).content.decode()

    assert ("Its worker is silent" in page) is is_said


class TestAForgottenDrain:
    @pytest.fixture
    def job(self, db):
        factories.JobWorkerFactory(queues=["default"], is_draining=True)
        return factories.pending_job(scheduled_at=factories.server_now() - timedelta(minutes=2))

    def test_is_a_problem_that_leads_to_the_workers(self, operator, address, job):
        page = operator.get(address)

        (problem, remedy), *_rest = page.context["problems"]
        assert problem.text == "Every worker of queue 'default' is draining, and 1 job is pending."
        assert remedy.address == url("jobworker")
        assert [(host.draining, host.slots) for host in page.context["hosts"].hosts] == [(1, 0)]

    @pytest.mark.parametrize(("right", "seen"), [("view_activejob", 1), ("view_breaker", 0)])
    def test_is_told_to_who_sees_jobs_without_a_way_to_workers(
        self, client_of, address, job, right, seen
    ):
        problems = client_of(right).get(address).context["problems"]

        assert [remedy for problem, remedy in problems if problem.is_error] == [None] * seen

    def test_is_none_while_another_worker_claims(self, operator, address, job):
        factories.JobWorkerFactory(queues=["default"])

        assert texts_of(operator.get(address)) == ["No maintenance runs."]

    def test_is_named_wherever_one_asks_why_jobs_wait(self, operator, job):
        detail = operator.get(url("activejob", "change", job.pk)).text

        assert "is draining. Let one claim again" in detail
        assert "workers are draining" in operator.get(url("activejob"), {"status": "pending"}).text
        assert ">draining<" in operator.get(url("queueconfig", "change", "default")).text


def test_a_drain_names_the_queues_that_it_leaves_without_a_worker(operator):
    worker = factories.JobWorkerFactory(queues=["default", "email", "hooks"])
    factories.JobWorkerFactory(queues=["default"])
    factories.JobWorkerFactory(queues=["email"], is_draining=True)

    page = operator.get(url("jobworker", "drain"), {"id": worker.pk})

    assert "their jobs will wait: email, hooks." in page.text


def test_a_worker_of_another_release_is_marked(operator, settings):
    settings.PGJOBS = {"RELEASE": "v4"}
    for release in ("v2", "v4"):
        factories.JobWorkerFactory(release=release)

    assert operator.get(url("jobworker")).text.count("not the site's release") == 1


def test_a_locked_table_is_named_before_maintenance_has_looked(admin_client, address, connection):
    with connection.transaction():
        connection.execute("LOCK jobs_active")
        page = admin_client.get(address)

    ((problem, _remedy),) = page.context["problems"]
    assert problem.text.startswith("The table jobs_active ")
    assert f"SELECT pg_terminate_backend({connection.info.backend_pid});" in problem.detail
