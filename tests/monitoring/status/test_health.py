"""The health check and its problems."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.core.management import call_command

from django_pgjobs.conf import get_settings
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.monitoring.database import server_checks
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.monitoring.status.problems import Subject
from django_pgjobs.operations.actions.queues import set_target
from django_pgjobs.states import JobStatus
from tests import factories
from tests.monitoring.backlogs import add_leader, add_worker

pytestmark = pytest.mark.quick


@pytest.fixture
def running(connection):
    """Return a connection to a deployment with a worker and a maintenance leader."""
    add_worker(connection)
    add_leader(connection)
    return connection


def test_a_busy_deployment_is_healthy(running):
    factories.pending_jobs(3)
    factories.running_job()

    health = read_health(running, get_settings())

    assert health.problems == []
    (queue,) = health.queues
    assert (queue.queue_name, queue.pending, queue.running) == ("default", 3, 1)
    assert health.as_dict()["epochs"]["live"] == 1


def problems_of(connection):
    return read_health(connection, get_settings()).problems


def ago(**time):
    return factories.server_now() - timedelta(**time)


def test_pending_jobs_without_a_worker(connection):
    add_leader(connection)
    factories.pending_job()

    (problem,) = problems_of(connection)

    assert (problem.subject, problem.is_error) == (Subject.SITE, True)
    assert "manage.py pgjobs_worker" in problem.detail


@pytest.mark.parametrize("is_alone", [True, False])
def test_an_unresponsive_worker_says_whether_its_queue_has_another(running, is_alone):
    factories.running_job(locked_by="w")
    running.execute("UPDATE job_workers SET worker_id = 'other', queues = '{mail}'")
    add_worker(running)
    running.execute(
        "UPDATE job_workers SET heartbeat_at = %s WHERE worker_id = 'w'", [ago(hours=1)]
    )
    if not is_alone:
        running.execute("UPDATE job_workers SET queues = '{default}'")

    (problem,) = problems_of(running)

    assert ("manage.py pgjobs_worker" in problem.detail) == is_alone
    assert problem.sequels == (("no_workers", "queue:default") if is_alone else ())


def test_a_queue_without_workers_has_not_recovered_even_if_it_is_not_late(running):
    factories.pending_job(queue_name="email")

    assert "queue:email" in read_health(running, get_settings()).ongoing


def test_a_queue_that_no_worker_serves(running):
    for tenant in (1, 1, 2):
        factories.pending_job(queue_name="email", tenant_id=tenant, scheduled_at=ago(minutes=2))

    (problem,) = problems_of(running)

    assert (problem.subject, problem.name, problem.tenants) == (Subject.UNSERVED_QUEUE, "email", 2)
    assert "3 jobs" in problem.text
    assert "2 tenants" in problem.detail
    assert "--queues email" in problem.detail


def test_jobs_that_no_worker_knows(running):
    job = factories.waiting_job(
        JobStatus.RETRYABLE, due_in=timedelta(minutes=1), job_name="shop.new", tenant_id=7
    )
    for claim in (1, 2):
        factories.JobAttemptFactory(
            job_id=job.id,
            job_name=job.job_name,
            claim=claim,
            outcome="released",
            fingerprint=NEEDS_NEWER_CODE,
            error_message="No job named 'shop.new' is registered.",
            finished_at=ago(minutes=1),
        )

    (problem, *_) = problems_of(running)

    assert (problem.subject, problem.name, problem.tenants) == (Subject.JOB, "shop.new", 1)
    assert problem.text.startswith("1 shop.new ")
    assert "No job named 'shop.new' is registered." in problem.detail


def test_database_findings_are_problems_until_they_are_stale(running, connect, monkeypatch):
    monkeypatch.setattr(server_checks, "LONGEST_IDLE", timedelta(0))
    forgetful = connect(autocommit=False, application_name="report")
    forgetful.execute("CREATE TEMPORARY TABLE report ()")
    Inspector().run_once(running, batch_size=1)

    problems = read_health(running, get_settings()).problems

    assert {problem.subject for problem in problems} == {Subject.DATABASE}
    assert any(problem.detail.startswith("report ") for problem in problems)
    running.execute("UPDATE database_state SET read_at = now() - interval '1 h'")
    assert read_health(running, get_settings()).problems == []


def test_no_maintenance(connection):
    (problem,) = problems_of(connection)

    assert not problem.is_error
    assert "manage.py pgjobs_maintain" in problem.detail


def test_schedules_that_do_not_fire_in_time(running):
    due = factories.server_now() - timedelta(minutes=6)
    factories.CronScheduleFactory(name="payroll", next_run_at=due)
    factories.CronScheduleFactory(name="odd", problem="No such zone.", tenant_id=3)
    factories.CronScheduleFactory(next_run_at=due + timedelta(hours=1))

    health = read_health(running, get_settings())

    first, second = health.problems
    assert (first.subject, first.name, second.name) == (Subject.SCHEDULE, "payroll", "odd")
    assert "6 min" in first.detail
    assert "No such zone." in second.text
    late = health.as_dict()["late_schedules"]
    assert [(row["schedule"], row["tenant"], row["problem"]) for row in late] == [
        ("payroll", 0, ""),
        ("odd", 3, "No such zone."),
    ]
    assert json.dumps(late)


def test_jobs_that_wait_too_long(running):
    factories.pending_job(scheduled_at=ago(minutes=6))

    (problem,) = problems_of(running)

    assert (problem.subject, problem.name) == (Subject.QUEUE, "default")
    assert "6 min" in problem.text


def test_each_queue_has_its_own_target(running):
    factories.pending_job(scheduled_at=ago(minutes=6))
    set_target(None, "default", timedelta(hours=1))
    assert problems_of(running) == []

    set_target(None, "default", timedelta(seconds=30))

    (problem,) = problems_of(running)
    assert "30 s" in problem.text


@pytest.mark.slow
def test_the_oldest_job_is_found_wherever_it_is(running):
    """Behind 1,000 jobs of its tenant, with the lowest priority, among 50 tenants."""
    running.execute(
        "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name, tenant_id, "
        "priority) SELECT 1, now(), now(), 'pending', 'x', n % 50, n % 3 "
        "FROM generate_series(1, 50000) AS n"
    )
    factories.pending_job(tenant_id=49, priority=-5, scheduled_at=ago(minutes=3))

    (queue,) = read_health(running, get_settings()).queues

    assert timedelta(minutes=3) <= queue.oldest_pending_age < timedelta(minutes=4)
    assert len(queue.tenants) == 49


def test_a_queue_may_be_paused_for_a_while(running):
    factories.pending_job()
    factories.PausedQueueFactory()

    health = read_health(running, get_settings())

    assert health.problems == []
    assert health.queues[0].is_paused


def test_a_paused_queue_that_was_forgotten(running):
    now = factories.server_now()
    factories.pending_job(scheduled_at=now - timedelta(minutes=6))
    factories.PausedQueueFactory(paused_at=now - timedelta(hours=2), paused_by="anna")

    (problem,) = read_health(running, get_settings()).problems

    assert (problem.subject, problem.name) == (Subject.PAUSED_QUEUE, "default")
    assert "1 job" in problem.text
    assert "anna 2 h" in problem.detail
    assert problem.age >= timedelta(minutes=6)


def test_dead_jobs_by_their_error(running):
    error = {"error_class": "builtins.KeyError", "fingerprint": "f"}
    factories.dead_job(tenant_id=1, **error)
    factories.dead_job(tenant_id=2, **error)
    factories.dead_job(completed_at=factories.server_now() - timedelta(days=2), **error)

    problem, *_ = read_health(running, get_settings()).problems

    assert problem.text.startswith("2 tests.noop ")
    assert "KeyError" in problem.text
    assert (problem.subject, problem.name, problem.tenants) == (Subject.DEAD_JOBS, "f", 2)


def test_an_unresponsive_worker_with_jobs_in_flight(running):
    running.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, "
        "started_at, heartbeat_at) "
        "VALUES ('dead', 'media-2', 7711, '{default}', 8, 0, now(), now() - interval '3 min')"
    )
    assert problems_of(running) == []

    # Claimed since its last heartbeat.
    for tenant in (1, 2):
        factories.running_job(worker="dead", tenant_id=tenant)

    (problem,) = problems_of(running)
    assert (problem.subject, problem.name, problem.tenants) == (Subject.WORKER, "dead", 2)
    assert all(value in problem.text for value in ("7711", "media-2", "2 jobs"))


def test_an_unresponsive_worker_names_first_the_job_that_has_crashed_most(running):
    factories.JobWorkerFactory(worker_id="dead", hostname="a", pid=1, heartbeat_at=ago(minutes=3))
    for name, losses in (("mail", 0), ("render", 2), ("export", 1)):
        factories.running_job(worker="dead", job_name=name, losses=losses)

    (problem,) = problems_of(running)

    assert "In flight: render, export, mail." in problem.detail


def test_the_largest_group_of_expired_jobs_comes_first(running):
    for name in ("mail", "render", "render"):
        factories.cancelled_job(fingerprint="expired", job_name=name)

    assert problems_of(running)[0].text.startswith("2 render jobs ")


def test_an_open_breaker_and_the_jobs_that_it_blocks(running):
    factories.BreakerFactory(name="mail")
    factories.BreakerFactory(name="bank", state="open", reason="They are closed.")
    factories.pending_jobs(2)
    running.execute("UPDATE jobs_active SET status = 'blocked', held_by = 'breaker bank'")

    health = read_health(running, get_settings())

    (problem,) = health.problems
    assert (problem.subject, problem.name) == (Subject.OPEN_BREAKER, "bank")
    assert "2 jobs" in problem.text
    assert problem.detail.endswith("They are closed.")
    breakers = health.as_dict()["breakers"]
    assert [(row["breaker"], row["held"]) for row in breakers] == [("bank", 2), ("mail", 0)]


def test_due_jobs_that_do_not_become_pending(running):
    factories.scheduled_job(due_in=timedelta(seconds=-20))

    health = read_health(running, get_settings())

    (problem,) = health.problems
    assert health.vitals.overdue == 1
    assert "1 job" in problem.text


def test_history_without_its_partition(running):
    factories.completed_job()

    health = read_health(running, get_settings())

    (problem,) = health.problems
    assert health.default_rows == {"jobs_completed": 1, "job_attempts": 0}
    assert health.as_dict()["vitals"]["strays"] == 1
    assert "jobs_completed" in problem.text


def test_history_without_a_default_partition(running, without_defaults):
    health = read_health(running, get_settings())

    tables = [problem.text.split()[0] for problem in health.problems]
    assert tables == ["jobs_completed", "job_attempts"]
    assert health.as_dict()["strays"] == {"jobs_completed": None, "job_attempts": None}


def test_the_count_of_pending_jobs_is_bounded(running):
    running.execute(
        "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name) "
        "SELECT 1, now(), now(), 'pending', 'x' FROM generate_series(1, 10100)"
    )

    assert read_health(running, get_settings()).queues[0].pending == 10_000


def test_the_command_prints_json_and_exits_1_when_something_is_wrong(connection, capsys):
    with pytest.raises(SystemExit) as ended:
        call_command("pgjobs_health")

    answer = json.loads(capsys.readouterr().out)
    assert ended.value.code == 1
    assert answer["is_healthy"] is False
    assert answer["vitals"]["workers"] == 0


def test_the_command_says_what_cannot_be_read(connection, capsys):
    connection.execute("ALTER TABLE job_workers RENAME TO elsewhere")
    try:
        with pytest.raises(SystemExit) as ended:
            call_command("pgjobs_health")
    finally:
        connection.execute("ALTER TABLE elsewhere RENAME TO job_workers")

    (problem,) = json.loads(capsys.readouterr().out)["problems"]
    assert ended.value.code == 1
    assert 'relation "job_workers" does not exist' in problem


def test_the_command_returns_when_healthy(running, capsys):
    call_command("pgjobs_health")

    report = json.loads(capsys.readouterr().out)
    assert report["is_healthy"]
    assert report["problems"] == []
