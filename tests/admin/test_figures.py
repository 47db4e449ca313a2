"""The numbers and messages on the pages agree with what happened to the jobs."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from django.core.management import call_command
from django.db import connections

from django_pgjobs import enqueue_batch
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.models import ActiveJob, CompletedJob, JobBatch
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations.actions import cancel, redrive
from django_pgjobs.store.gates.breakers import BreakerChange, change_breaker, read_breakers
from django_pgjobs.store.maintenance.database_state import read_database_state
from django_pgjobs.store.maintenance.upkeep import record_worker
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.capacity import Capacity
from tests import factories
from tests.admin.conftest import url
from tests.app.jobs import noop
from tests.night import ADMIN, Night

pytestmark = pytest.mark.django_db


def blocked_job(**fields):
    job = factories.pending_job(**fields)
    ActiveJob.objects.filter(pk=job.pk).update(status="blocked", held_by="breaker erp")
    return job


def test_a_pool_that_a_queue_cannot_use_does_not_count_toward_its_slots(connection, admin_client):
    capacity = Capacity({"threads": 10, "async": 100}, [("default", "threads"), ("a", "async")])
    capacity.loads["threads"].add(["job"] * 14)
    slots = {queue: capacity.slots(queue) for queue in ("a", "default")}
    known = {"worker_id": "w", "hostname": "h", "pid": 1, "concurrency": 110, "running": 14}
    record_worker(connection, queues=[*slots], slots=slots, **known)

    assert "busy" in diagnose(factories.pending_job().pk).reasons[-1]
    assert "free" in diagnose(factories.pending_job(queue_name="a").pk).reasons[-1]
    assert [row.state.slots for row in admin_client.get(ADMIN).context["queues"]] == [100, 10]


@pytest.mark.slow
def test_queues_and_tenants_with_only_blocked_jobs_are_shown(admin_client):
    blocked_job(queue_name="hooks", tenant_id=1042)

    for page in (ADMIN, url("queueconfig", "change", "hooks")):
        assert 'status=blocked&amp;queue=hooks">1 blocked' in admin_client.get(page).text
    assert 'tenant=1042">1 blocked' in admin_client.get(url("tenantconfig")).text


def test_a_tenant_without_work_has_no_fair_share(admin_client):
    factories.pending_job(tenant_id=1)
    factories.dead_job(tenant_id=2)

    lines = admin_client.get(url("tenantconfig")).context["tenants"]

    assert [line.row.due_share for line in lines] == [1, 0]


def test_conditions_name_the_breaker_and_the_local_time(settings):
    settings.TIME_ZONE = "Europe/Berlin"
    job = blocked_job(scheduled_at=datetime(2026, 1, 5, 11, tzinfo=UTC))

    due, gates, _queue, _worker, breaker, *_rest = diagnose(job.pk).conditions

    assert "2026-01-05 12:00:00 CET" in due.reasons[0]
    assert "breaker" in breaker.need.lower()
    assert (gates.is_met, breaker.is_met) == (True, False)


def test_the_last_redrive_is_in_the_timeline_of_a_job(admin_client):
    job = factories.dead_job()
    redrive(None, [job.pk])

    events = admin_client.get(url("activejob", "change", job.pk)).context["events"]

    assert events[-1].text == "Retried manually"


def test_failed_probes_do_not_reset_the_age_of_an_outage(connection):
    Night().fill(connection)
    start = factories.server_now()
    ages = []

    for minutes, state in enumerate(["open", "half_open", "open", "closed", "open"]):
        now = start + timedelta(minutes=minutes)
        states = ["closed", "open", "half_open"]
        change = BreakerChange(name="bank", from_states=states, state=state, reason="")
        change_breaker(connection, change, now=now)
        ages.append(read_breakers(connection, now=now)[0].changed_for / timedelta(minutes=1))

    assert ages == [0, 1, 2, 0, 0]


def test_a_batch_finishes_with_its_last_job_whatever_its_id(admin_client):
    batch = JobBatch.objects.get(pk=enqueue_batch([]).id)
    for minutes in (9, 1):
        ended = batch.created_at + timedelta(minutes=minutes)
        factories.completed_job(batch_id=batch.pk, completed_at=ended)
    advance("3d")

    line = admin_client.get(url("jobbatch", "change", batch.pk)).context["line"]

    assert line.took == timedelta(minutes=9)


@pytest.mark.slow
@pytest.mark.usefixtures("tables")
def test_a_callback_that_cannot_run_is_shown_as_cancelled(admin_client):
    batch = enqueue_batch([noop.prepare()], on_success=noop.prepare())
    cancel(None, [ActiveJob.objects.get(batch_id=batch.id).pk])
    run_jobs()
    summary = CompletedJob.objects.latest("pk")

    page = admin_client.get(url("jobbatch", "change", batch.id))
    again = admin_client.post(f"{url('completedjob')}{summary.pk}/redrive/", follow=True)

    assert "</a> (cancelled)" in page.text
    assert "still not met" in again.text


@pytest.mark.exhaustive
def test_pages_and_actions_work_without_time_zones(connection, admin_client, settings, request):
    settings.USE_TZ, settings.TIME_ZONE = False, "Asia/Tokyo"
    connections.close_all()
    request.addfinalizer(connections.close_all)
    night = Night()
    night.fill(connection)
    pages = night.pages()
    answers = {
        "reason": "x",
        "pace": "all",
        "queue": "images",
        "until": "1h",
        "at": "2040-01-01",
    }

    for name, path in pages.items():
        assert admin_client.get(path).status_code == 200, name
    for action in ("reschedule", "cancel", "redrive", "purge", "pause"):
        path = pages[f"confirm {action}"] + ("&all=1" if action == "purge" else "")
        assert admin_client.post(path, answers).status_code == 302, action
    for command in ("pgjobs_list", "pgjobs_stats"):
        call_command(command)

    assert not ActiveJob.objects.filter(status="pending", queue_name="email")


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_findings_are_shown_without_time_zones(connect, admin_client, settings, request, capsys):
    """Their times are stored as JSON, so they have a time zone even without USE_TZ."""
    settings.USE_TZ, settings.TIME_ZONE = False, "Asia/Tokyo"
    connections.close_all()
    request.addfinalizer(connections.close_all)
    forgetful, maintenance = connect(autocommit=False), connect()
    maintenance.execute("VACUUM jobs_active")
    forgetful.execute("LOCK queue_config IN ROW EXCLUSIVE MODE; SELECT pg_current_xact_id()")
    Inspector().run_once(maintenance, batch_size=1)
    state = read_database_state(maintenance)
    assert state.open
    assert state.jobs.vacuumed_at

    for path in (ADMIN, url("databasestate")):
        assert admin_client.get(path).status_code == 200
    for command in ("pgjobs_health", "pgjobs_doctor"):
        with suppress(SystemExit):
            call_command(command)
        assert capsys.readouterr().out


@pytest.mark.parametrize(
    ("page", "query"),
    [
        ("jobbatch/", {"finished": 1, "before": "9" * 4_400}),
        ("activejob/cancel/", {"id": "9" * 4_400}),
        ("activejob/cancel/", {"since": "0001-01-01T00:00:00+23:00"}),
        ("completedjob/redrive/", {"until": "9999-12-31T23:59:59-05:00"}),
        ("activejob/", {"after": '{"activejob":[Infinity]}'}),
        ("activejob/", {"status": "failed", "after": '{"activejob":["2030-01-01T00:00+23",1]}'}),
    ],
)
def test_a_url_with_an_absurd_value_still_shows_a_page(admin_client, page, query):
    assert admin_client.get(ADMIN + page, query).status_code == 200
