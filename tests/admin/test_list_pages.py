"""The lists of workers, tenants, schedules, limits and batches: their order and their actions."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape

import pytest
from django.db import connection
from django.utils.html import strip_tags

from django_pgjobs.models import AuditEntry, Breaker, CronSchedule, JobWorker, TenantConfig
from django_pgjobs.store.schedules import fire_slots
from tests import factories
from tests.admin.conftest import VIEW_ALL, messages_of, url
from tests.store.calls import firing

pytestmark = pytest.mark.django_db
MINUTE = timedelta(minutes=1)

LISTS = ("jobworker", "tenantconfig", "cronschedule", "limit", "jobbatch")


def words_of(response):
    """Return the text of a page without its tags."""
    assert response.status_code == 200
    page = response.content.decode().split('id="pgjobs"')[1]
    return " ".join(unescape(strip_tags(page.replace("<", " <"))).split())


def test_an_unresponsive_worker_comes_first_and_its_jobs_can_be_recovered(operator):
    now = factories.server_now()
    factories.JobWorkerFactory(worker_id="a:1:x", release="b41f9c2", memory_bytes=2**20)
    silent = factories.JobWorkerFactory(worker_id="z:2:x", heartbeat_at=now - 20 * MINUTE)
    job = factories.running_job(worker=silent.pk, lease_expires_in=MINUTE / 3)

    page = operator.get(url("jobworker"))
    done = operator.post(
        f"{url('jobworker', 'run')}?id={silent.pk}", {"reason": "dead"}, follow=True
    )

    assert [worker.name for worker in page.context["workers"]] == ["z:2", "a:1"]
    words = words_of(page)
    assert "1 worker alive, 1 unresponsive" in words
    assert "z:2 has been unresponsive for 20 min" in words
    assert "1 × tests.noop" in words
    assert "1.0 MB b41f9c2" in words.replace("\xa0", " ")
    assert "pgjobs_maintain" in messages_of(done)[0]
    job.refresh_from_db()
    assert job.lease_expires <= factories.server_now()


def test_a_worker_is_drained_after_confirmation_and_resumed_without_one(operator):
    worker = factories.JobWorkerFactory(worker_id="a:1:x")
    ask = f"{url('jobworker', 'drain')}?id={worker.pk}"

    assert "Drain a:1?" in words_of(operator.get(ask))
    assert not JobWorker.objects.get().is_draining
    done = operator.post(ask, {"reason": "new disk"}, follow=True)
    assert messages_of(done) == ["Worker a:1 is draining."]
    assert JobWorker.objects.get().is_draining
    assert "draining" in words_of(done)
    data = {"action": "resume_workers", "_selected_action": worker.pk}
    assert messages_of(operator.post(url("jobworker"), data, follow=True)) == [
        "Worker a:1 may claim jobs again from its next heartbeat."
    ]
    assert not JobWorker.objects.get().is_draining


@pytest.mark.slow
def test_the_tenant_that_waits_longest_comes_first_with_the_reason(operator):
    now = factories.server_now()
    factories.PausedQueueFactory(queue_name="email")
    factories.TenantConfigFactory(tenant_id=19, max_concurrent_jobs=1)
    factories.TenantConfigFactory(tenant_id=77, quota_weight=30)
    factories.pending_job(tenant_id=19, scheduled_at=now - MINUTE)
    factories.running_job(tenant_id=19)
    for minutes in (43, 42):
        factories.pending_job(
            tenant_id=1042, queue_name="email", scheduled_at=now - minutes * MINUTE
        )
    factories.dead_job(tenant_id=5, completed_at=now)

    page = operator.get(url("tenantconfig"))

    lines = page.context["tenants"]
    assert [
        (line.row.tenant_id, line.row.pending, line.row.running, line.row.dead) for line in lines
    ] == [(1042, 2, 0, 0), (19, 1, 1, 0), (5, 0, 0, 1)]
    assert re.search("email.* paused", lines[0].reason)
    assert re.search("cap|limit", lines[1].reason)
    assert lines[2].reason == ""
    assert [line.is_late for line in lines] == [True, False, False]
    assert (lines[1].row.share, round(lines[1].row.due_share, 2)) == (1.0, 0.5)
    assert [tenant.pk for tenant in page.context["others"]] == [77]
    assert f"43 min {lines[0].reason}" in words_of(page)


def test_late_schedules_come_first_then_the_next_ones_then_paused_ones(operator):
    now = factories.server_now()
    due = {"late": -5 * MINUTE, "soon": MINUTE, "later": 60 * MINUTE, "paused": MINUTE}
    for name, offset in due.items():
        factories.CronScheduleFactory(name=name, next_run_at=now + offset)
    paused = CronSchedule.objects.get(name="paused")
    ask = f"{url('cronschedule', 'pause')}?id={paused.pk}"
    operator.post(ask, {"reason": "their API is down"})

    page = operator.get(url("cronschedule"))

    assert [line.schedule.name for line in page.context["schedules"]] == [
        "late",
        "soon",
        "later",
        "paused",
    ]
    words = words_of(page)
    assert "late by 5 min" in words
    assert "their API is down" in words
    assert "every minute" in words
    found = operator.get(url("cronschedule"), {"q": "LATE"}).context["schedules"]
    assert [line.schedule.name for line in found] == ["late", "later"]


def test_a_schedule_shows_the_outcomes_of_its_recent_runs(operator):
    now = factories.server_now()
    schedule = factories.CronScheduleFactory(next_run_at=now + MINUTE)
    fired = [
        fire_slots(connection, [firing(schedule, now - minutes * MINUTE)])[0].job_id
        for minutes in (3, 2, 1)
    ]
    connection.cursor().execute("DELETE FROM jobs_active")
    factories.completed_job(id=fired[0], locked_at=now, completed_at=now + MINUTE)
    factories.dead_job(id=fired[1], error_class="KeyError", completed_at=now + MINUTE)

    (line,) = operator.get(url("cronschedule")).context["schedules"]

    assert line.chart.label == f"{schedule.name}: 1 of the last 3 runs completed"
    assert (line.chart.up.count("M"), line.chart.down.count("M")) == (1, 1)
    assert line.last.label == "deleted"


def test_breakers_and_limits_show_how_many_jobs_they_block(operator):
    factories.BreakerFactory(name="bank")
    factories.BreakerFactory(name="erp", state="open", reason="HTTP 503.")
    for key, state in (("up", "closed"), ("down", "open")):
        factories.BreakerFactory(name=f"bank/{key}", keyed_by="bank", job_names=[], state=state)
    factories.LimitFactory(name="api", at_a_time=3)
    factories.LimitFactory(name="api-eu", at_a_time=1)
    factories.ActiveJobFactory(status="blocked", held_by="breaker erp")
    for key in ("limit api/7", "limit api/7", "limit api"):
        factories.ActiveJobFactory(status="blocked", held_by=key, held_cost=1)

    page = operator.get(url("limit"))

    assert [(line.breaker.name, line.held) for line in page.context["breakers"]] == [
        ("bank/down", 0),
        ("erp", 1),
        ("bank", 0),
    ]
    rows = [(line.row.name, line.row.key, line.row.waiting) for line in page.context["limits"]]
    assert rows == [("api", "7", 2), ("api", "", 1), ("api-eu", "", 0)]
    assert "0 of 3 running" in words_of(page)
    assert "Circuit breakers and limits" in words_of(operator.get(url("breaker")))


def test_a_breaker_is_probed_opened_and_closed(operator):
    factories.BreakerFactory(name="erp")
    data = {"action": "probe_breakers", "_selected_action": "erp"}

    rejected = operator.post(url("breaker"), data, follow=True)
    operator.post(f"{url('breaker', 'open')}?id=erp", {"reason": "they asked"})
    assert re.search("user 0.*they asked", Breaker.objects.get().reason)
    operator.post(url("breaker"), data)
    assert (Breaker.objects.get().state, Breaker.objects.get().retry_at is None) == (
        "half_open",
        False,
    )
    operator.post(f"{url('breaker', 'close')}?id=erp", {"reason": ""})

    assert Breaker.objects.get().state == "closed"
    (message,) = rejected.context["messages"]
    assert (message.level_tag, "erp" in str(message)) == ("warning", True)
    actions = AuditEntry.objects.order_by("pk").values_list("act", flat=True)
    assert list(actions) == ["open breaker", "probe breaker", "close breaker"]


def test_batches_show_their_progress_and_callbacks(operator):
    # The callback must have a higher id than the batch.
    batch = factories.JobBatchFactory(id=1, name="Month close")
    ended = factories.JobBatchFactory(name="Import")
    for _ in range(3):
        factories.completed_job(batch_id=batch.pk)
    factories.dead_job(batch_id=batch.pk)
    factories.pending_job(batch_id=batch.pk)
    factories.completed_job(batch_id=ended.pk)
    then = factories.ActiveJobFactory(
        status="blocked", held_by=f"batch {batch.pk}", job_name="mail"
    )
    connection.cursor().execute(
        "INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants) "
        "VALUES (%s, %s, true, 'success')",
        [then.pk, batch.pk],
    )

    (line,) = operator.get(url("jobbatch")).context["batches"]
    (other,) = operator.get(url("jobbatch"), {"finished": ""}).context["batches"]

    assert (line.name, line.row.completed, line.row.dead, line.row.unfinished) == (
        "Month close",
        3,
        1,
        1,
    )
    assert (line.then, other.name) == ("mail, if no job fails", "Import")


def test_a_batch_shows_its_steps_in_order(operator):
    batch = factories.JobBatchFactory(name="Month close")
    first = factories.completed_job(batch_id=batch.pk, job_name="load")
    second = factories.ActiveJobFactory(batch_id=batch.pk, job_name="report", status="blocked")
    connection.cursor().execute(
        "INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants) "
        "VALUES (%s, %s, false, 'success')",
        [second.pk, first.pk],
    )

    page = operator.get(url("jobbatch", "change", batch.pk))

    steps = [(step.row.job_name, step.state, step.row.waits_for) for step in page.context["steps"]]
    assert steps == [("load", "completed", []), ("report", "scheduled", ["load"])]
    assert [x for _, x, _ in page.context["graph"].boxes] == [1, 251]
    assert "1 of 2 jobs" in words_of(page)


def test_empty_lists_say_so(viewer):
    sentences = {
        "jobworker": "No workers",
        "tenantconfig": "No tenant",
        "cronschedule": "no schedules",
        "limit": "No job declares a limit.",
        "jobbatch": "No batches",
    }

    for model, sentence in sentences.items():
        assert sentence in words_of(viewer.get(url(model)))


def fill():
    """Put a row or two on every page."""
    now = factories.server_now()
    for number in range(3):
        worker = factories.JobWorkerFactory(heartbeat_at=now - number * MINUTE)
        factories.running_job(worker=worker.pk, tenant_id=number)
        factories.pending_job(tenant_id=number)
        factories.CronScheduleFactory(enabled=number > 0, next_run_at=now + MINUTE)
        factories.BreakerFactory(name=f"b{number}", state=("open", "closed")[number % 2])
        factories.LimitFactory(name=f"l{number}")
        factories.pending_job(batch_id=factories.JobBatchFactory().pk)


@pytest.mark.slow
def test_a_viewer_gets_no_buttons_and_cannot_run_actions(client_of):
    fill()
    client = client_of(*VIEW_ALL)
    worker = JobWorker.objects.first()

    for model in LISTS:
        page = client.get(url(model)).content.decode().split('id="pgjobs"')[1]
        assert 'method="post"' not in page
        assert "…</a>" not in page
    for model, page, key in (
        ("jobworker", "drain", worker.pk),
        ("jobworker", "run", worker.pk),
        ("breaker", "open", "b1"),
        ("cronschedule", "pause", CronSchedule.objects.first().pk),
    ):
        address = f"{url(model, page)}?id={key}"
        assert client.post(address, {"reason": ""}).status_code == 403
    assert not JobWorker.objects.filter(is_draining=True).exists()


@pytest.mark.slow
def test_a_list_needs_its_view_permission(client_of):
    for model in (*LISTS, "breaker"):
        others = [name for name in VIEW_ALL if name != f"view_{model}"]
        assert client_of(*others).get(url(model)).status_code == 403


def names_of(ids):
    """Return tenant names, for the TENANT_NAMES setting."""
    if 9 in ids:
        list(TenantConfig.objects.raw("SELECT 1 / 0"))
    return {tenant: {7: "Vinyl & Co", 8: "Teeladen"}[tenant] for tenant in ids}


@pytest.mark.slow
def test_tenants_have_the_names_that_the_project_knows(admin_client, settings):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.names_of"}
    job = factories.pending_job(tenant_id=7)
    factories.pending_job(tenant_id=0)
    TenantConfig.objects.create(tenant_id=8)

    for address in (url("tenantconfig"), url("activejob"), url("activejob", "change", job.pk)):
        assert "Vinyl &amp; Co" in admin_client.get(address).text
    assert "Teeladen" in admin_client.get(url("tenantconfig")).text


def test_the_page_renders_when_looking_up_tenant_names_fails(admin_client, settings, caplog):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.names_of"}
    factories.pending_job(tenant_id=9)

    page = admin_client.get(url("tenantconfig")).context

    assert ([line.row.tenant_id for line in page["tenants"]], page["tenant_names"]) == ([9], {})
    assert "TENANT_NAMES" in caplog.text
    assert not TenantConfig.objects.exists()
