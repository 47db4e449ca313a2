"""A job that waits for a row lock names the session that holds it, and never a query."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.urls import reverse

from django_pgjobs.models import ActiveJob
from django_pgjobs.monitoring.diagnosis import diagnose, diagnose_row
from django_pgjobs.store.maintenance.database_state import inspect_server
from django_pgjobs.store.monitoring import jobs, stuck
from tests import factories
from tests.fixtures.workers import wait_until
from tests.monitoring.alerts.watching import alerts_within
from tests.monitoring.backlogs import problems_of, running_for, site, took

__all__ = ["site"]

UPDATE = "UPDATE queue_config SET pause_reason = 'secret'"


@pytest.fixture
def holder(site, connect, monkeypatch):
    """Return a session that has locked a row in a forgotten transaction."""
    for module in (jobs, stuck):
        monkeypatch.setattr(module, "LOCK_WAIT", timedelta(0))
    factories.QueueConfigFactory(queue_name="other")
    session = connect()
    session.execute(f"SET application_name = 'psql <b>'; BEGIN; {UPDATE}")
    return session


@pytest.fixture
def wait_for_row(site, connect, holder):
    """Return a function that makes a job's handler wait for that row."""
    is_waiting = "SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE pid = %s"

    def wait_for_row(job):
        session = connect()
        pid = session.info.backend_pid
        threads.submit(session.execute, f"{jobs.job_query_comment(job.pk)} {UPDATE}")
        wait_until(lambda: site.execute(is_waiting, [pid]).fetchone()[0], "the query waits")
        return job

    with ThreadPoolExecutor(2) as threads:
        yield wait_for_row
        holder.execute("ROLLBACK")


def test_the_holder_is_named_before_a_force_stop_is_advised(site, holder, wait_for_row):
    # The second waiter is blocked by the first.
    wait_for_row(running_for(timedelta(0)))
    job = wait_for_row(running_for())
    pid = holder.info.backend_pid

    (problem,) = problems_of(site)

    assert f"pg_terminate_backend({pid})" in problem.remedies[0]
    assert f"--force {job.pk}" in problem.remedies[1]
    for text in (problem.facts, " ".join(diagnose(job.pk).reasons)):
        assert f"process {pid} (application 'psql <b>')" in text
        assert "has been open for" in text
    assert "secret" not in str(problem)


def test_the_admin_names_the_holder(admin_client, holder, wait_for_row):
    job = wait_for_row(running_for())

    for path in (
        reverse("admin:app_list", args=["django_pgjobs"]),
        reverse("admin:django_pgjobs_activejob_change", args=[job.pk]),
    ):
        page = admin_client.get(path).text
        assert f"pg_terminate_backend({holder.info.backend_pid})" in page
        assert "psql &lt;b&gt;" in page


def test_a_limited_user_sees_no_session(wait_for_row):
    job = wait_for_row(running_for(tenant_id=7))

    reasons = diagnose_row(job, shows_errors=True, tenants=frozenset({7})).reasons

    assert "lock" in reasons[-1]
    assert "psql" not in reasons[-1]


def test_another_jobs_wait_explains_nothing(site, wait_for_row):
    wait_for_row(running_for(timedelta(0)))
    hung = running_for()

    (problem,) = problems_of(site)

    assert f"--force {hung.pk}" in problem.detail
    assert "psql" not in " ".join([problem.detail, *diagnose(hung.pk).reasons])


def test_a_short_wait_explains_nothing(site, wait_for_row, monkeypatch):
    monkeypatch.setattr(stuck, "LOCK_WAIT", timedelta(hours=1))
    wait_for_row(running_for())

    assert "psql" not in problems_of(site)[0].detail


@pytest.fixture
def migration(site, connect, monkeypatch):
    """Return a function that lines up a job's transaction, a migration and two more jobs."""
    for module in (jobs, stuck):
        monkeypatch.setattr(module, "LOCK_WAIT", timedelta(0))
    is_waiting = "SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE pid = %s"
    atomic = connect()

    def wait(query):
        session = connect()
        pid = session.info.backend_pid
        threads.submit(session.execute, query)
        wait_until(lambda: site.execute(is_waiting, [pid]).fetchone()[0], "the query waits")

    def line_up():
        first = running_for(job_name="tests.payroll")
        atomic.execute("BEGIN")
        atomic.execute(f"{jobs.job_query_comment(first.pk)} SELECT FROM auth_group")
        wait("BEGIN; SELECT FROM jobs_epoch; LOCK auth_group; ROLLBACK")
        for name in ("tests.mail", "tests.sync"):
            comment = jobs.job_query_comment(running_for(job_name=name).pk)
            wait(f"{comment} SELECT FROM jobs_active, auth_group")
        return SimpleNamespace(job=first, job_pid=atomic.info.backend_pid)

    with ThreadPoolExecutor(3) as threads:
        yield line_up
        atomic.execute("ROLLBACK")


@pytest.mark.parametrize("is_hung", [True, False])
def test_a_migration_that_waits_for_a_job_gets_one_alert_about_that_job(site, migration, is_hung):
    if not is_hung:
        took(timedelta(hours=1), job_name="tests.payroll")
    line = migration()

    alerts = alerts_within(60, site)

    (alert,) = [one for one in alerts if one.kind == "long_running"]
    assert f"#{line.job.pk} " in f"{alert.text} {alert.detail}"
    assert "pg_terminate_backend" not in " ".join(map(str, problems_of(site)))


def test_the_doctor_names_the_job_that_a_migration_waits_for(site, migration):
    line = migration()

    blockers = inspect_server(site)["blockers"]

    assert [one["pid"] for one in blockers] == [line.job_pid]


def test_a_jobs_page_names_the_job_that_a_migration_waits_for(site, migration):
    line = migration()
    waiter = ActiveJob.objects.get(job_name="tests.mail")

    reasons = " ".join(diagnose(waiter.pk).reasons)

    assert f"--run-again {line.job.pk}" in reasons
    assert "pg_terminate_backend" not in reasons
