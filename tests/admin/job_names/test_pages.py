"""The pages by job name: figures, pausing, moving and enqueueing."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.db import connection
from django.db.models import F

from django_pgjobs import Backoff, operations
from django_pgjobs.admin import CompletedJobAdmin
from django_pgjobs.admin.job_names import unfinished
from django_pgjobs.maintenance.statistics import MinutePruner
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.job_names import JobPause, JobPeriod
from django_pgjobs.monitoring.job_figures import Figures
from django_pgjobs.store.monitoring.statistics import Statistic, add_statistics
from tests import factories
from tests.admin.conftest import VIEW_ALL, agree, messages_of, url
from tests.admin.navigation import path
from tests.admin.rows import worker

pytestmark = pytest.mark.django_db


@pytest.fixture
def manager(client_of):
    return client_of(*VIEW_ALL, "pause_queue", "move_job", "enqueue_job")


@pytest.fixture
def limited(settings, manager):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    return manager


def measure(**counts):
    """Write what a worker would, with two seconds per attempt."""
    rows = [
        Statistic(kind, "default", "tests.noop", 5.0, count, 2_000_000 * count)
        for kind, count in counts.items()
    ]
    add_statistics(connection, rows)


def age(**time):
    shift = timedelta(**time)
    JobPeriod.objects.update(period=F("period") - shift, first_seen=F("first_seen") - shift)


@pytest.mark.parametrize(
    ("options", "shown"),
    [
        ({}, ["7 h"]),
        ({"max_attempts": 4, "backoff": "5m"}, ["15 min"]),
        ({"max_attempts": 3, "backoff": Backoff(base="10m", cap="12m")}, ["11 min"]),
        ({"max_attempts": 1}, []),
        ({"backoff": lambda attempt, error: 1}, []),
    ],
)
def test_the_page_says_how_long_retries_last(viewer, declare, options, shown):
    @declare(name="retried", **options)
    def retried(): ...

    assert re.findall("<dd>about (.*?)<", viewer.get(path("name", "retried")).text) == shown


def test_the_last_day_is_summed_by_name_and_by_release(viewer, settings):
    measure(completed=1_000)
    age(hours=22)
    settings.PGJOBS = {"RELEASE": "1.0"}
    measure(completed=3, wait=50, snoozed=50)
    measure(completed=3, failed=1)
    age(hours=3)
    settings.PGJOBS = {"RELEASE": "2.0"}
    measure(completed=1, timeout=1, lost=1, dead=1)

    page = viewer.get(path("name")).context
    listed = viewer.get(url("activejob", "names")).context["rows"]

    assert page["total"] == listed[0]["figures"] == Figures(7, 3, 1, 14_000_000)
    assert (page["total"].run_time, page["total"].failed_percent) == (timedelta(seconds=2), 30)
    assert [(one.name, one.figures.failed) for one in page["releases"]] == [("2.0", 2), ("1.0", 1)]
    assert page["marks"].count("M") == 1


def test_old_figures_are_deleted():
    measure(completed=1)
    age(hours=3)
    measure(completed=2)
    age(days=6, hours=23)

    MinutePruner().run_once(connection, batch_size=10)

    assert JobPeriod.objects.get().completed == 2


def test_names_that_are_no_longer_registered_are_listed(viewer):
    factories.pending_job(job_name="old <b>&")

    listed = viewer.get(url("activejob", "names"))
    page = viewer.get(url("activejob", "name"), {"job": "old <b>&"})

    rows = [(row["name"], row["is_registered"]) for row in listed.context["rows"]]
    assert rows == [("old <b>&", False), ("tests.mail", True), ("tests.noop", True)]
    assert "<b>" not in listed.text + page.text


def test_counting_unfinished_jobs_stops(viewer, monkeypatch):
    monkeypatch.setattr(unfinished, "_UNFINISHED_AT_MOST", 2)
    factories.pending_jobs(3, job_name="tests.noop")

    page = viewer.get(url("activejob", "names")).context

    assert (page["rows"][0]["unfinished"], page["more"]) == (2, "+")


@pytest.mark.parametrize("page", ["name", "pause-job", "resume-job", "enqueue"])
def test_an_impossible_name_is_not_found(manager, page):
    assert manager.get(path(page, "a%00")).status_code == 404


def test_a_limited_user_sees_only_the_figures_of_their_tenants(limited, settings):
    settings.PGJOBS = settings.PGJOBS | {"RELEASE": "secret"}
    measure(completed=1_000)
    operations.pause_job("tests.noop", reason="secret")
    for tenant in (7, 8):
        for make in (factories.completed_job, factories.dead_job, factories.pending_job):
            make(job_name="tests.noop", tenant_id=tenant)

    page = limited.get(path("name"))
    (row, _) = limited.get(url("activejob", "names")).context["rows"]

    assert page.context["total"] == row["figures"]
    assert (row["figures"].completed, row["figures"].dead, row["unfinished"]) == (1, 1, 1)
    assert "secret" not in page.text
    assert limited.get(path("pause-job")).status_code == 403


def test_jobs_that_the_project_hides_are_not_counted(viewer, monkeypatch):
    monkeypatch.setattr(
        CompletedJobAdmin, "get_queryset", lambda page, _: page.model.objects.filter(priority=1)
    )
    measure(completed=1_000)

    assert viewer.get(path("name")).context["total"] == Figures()


def test_the_figures_need_the_permission_to_view_finished_jobs(client_of):
    measure(completed=1_000)

    assert client_of("view_activejob").get(path("name")).context["day"] is None


@pytest.mark.slow
def test_each_action_needs_its_own_permission(client_of):
    pages = {"pause_queue": "pause-job", "move_job": "move", "enqueue_job": "enqueue"}

    for permission, allowed in pages.items():
        client = client_of("view_activejob", permission)
        buttons = client.get(path("name")).context["buttons"]

        assert [link for _label, link in buttons] == [path(allowed)]
        for page in pages.values():
            assert client.get(path(page)).status_code == (200 if page == allowed else 403)


def test_a_name_is_paused_and_resumed(manager):
    for until in ("soon", "2020-01-01 09:00"):
        refused = manager.post(path("pause-job"), {"reason": "A bug.", "until": until})
        assert refused.context["form"].errors

    paused = manager.post(path("pause-job"), {"reason": "A bug.", "until": "2h"}, follow=True)
    assert "A bug." in paused.text
    assert JobPause.objects.get().paused_until is not None

    manager.post(paused.context["resume"])
    assert not JobPause.objects.exists()


@pytest.mark.slow
def test_jobs_are_moved_and_refusals_are_explained(manager):
    fits, _ = (factories.pending_job(job_name="old", payload={n: 1}) for n in ("number", "other"))
    asked = manager.get(path("move", "old"))
    for given in ({}, {"to_queue": "a b"}, {"to_job": "unknown"}):
        assert agree(manager, asked, **given).context["form"].errors

    done = agree(manager, asked, to_queue="email", to_job="tests.mail")

    assert ActiveJob.objects.get(job_name="tests.mail", queue_name="email") == fits
    refusal, no_worker = messages_of(done)
    assert refusal.startswith("1 ")
    assert "email" in no_worker


def test_a_job_is_enqueued_with_typed_arguments(manager):
    assert manager.get(url("activejob", "enqueue")).context["names"] == [
        "tests.mail",
        "tests.noop",
    ]
    for wrong in ({"arg-number": "x"}, {"queue": "a b"}, {"at": "soon"}):
        assert "errorlist" in manager.post(path("enqueue"), wrong).text

    done = manager.post(path("enqueue", "tests.mail"), {"arg-number": "7", "at": "1h"})

    job = ActiveJob.objects.get()
    assert done.url == url("activejob", "change", job.pk)
    assert (job.payload, job.queue_name, job.status) == ({"number": 7}, "email", "scheduled")
    assert AuditEntry.objects.get().actor == manager.user.username


def test_a_past_start_is_confirmed_and_an_unserved_queue_is_named(manager):
    typed = {"arg-number": "007", "at": "2020-01-06", "queue": "emial"}

    asked = manager.post(path("enqueue", "tests.mail"), typed | {"confirmed_at": ""})
    assert 'name="confirmed_at" value="2020-01-06"' in asked.text
    assert not ActiveJob.objects.exists()
    done = manager.post(
        path("enqueue", "tests.mail"), typed | {"confirmed_at": typed["at"]}, follow=True
    )

    read, past, unserved = map(str, done.context["messages"])
    assert ("number=7" in read, "2020-01-06" in past, "emial" in unserved) == (True,) * 3


def test_the_move_form_suggests_served_queues(manager):
    worker(queues=["served"])

    assert "served" in manager.get(url("activejob", "move")).context["suggestions"]


def test_a_limited_user_enqueues_only_for_their_tenants(limited):
    for tenant in ("8", "0", ""):
        limited.post(path("enqueue"), {"tenant": tenant})

    assert ActiveJob.objects.get().tenant_id == 7
