"""The runbook, tried on a site that is broken on purpose: each entry ends the problem it names."""

from __future__ import annotations

import re
import shlex
from contextlib import closing, suppress
from datetime import timedelta
from pathlib import Path

import pytest
from django.core.management import call_command

from django_pgjobs.administration import operations
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.observability import server_checks
from django_pgjobs.observability.health import read_health
from django_pgjobs.states import JobStatus
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.acceptance.jobs import quick

from .blocks import DOCS

PAGE = (DOCS / "operate" / "troubleshooting.md").read_text(encoding="utf-8")

#: The text of each entry, by its heading.
ENTRIES = dict(entry.split("\n", 1) for entry in PAGE.split("\n## ")[1:])

HOUR = timedelta(hours=1)


@pytest.fixture
def follow(processes, capsys):
    """Return a function that does what an entry says, and returns what is printed."""

    def follow(entry, **names):
        capsys.readouterr()
        for line in re.findall(r"^\$ python manage.py (.+)$", ENTRIES[entry], re.MULTILINE):
            command, *options = [names.get(f"_{word}", word) for word in shlex.split(line)]
            if command == "pgjobs_worker":
                assert processes.start(command, *options).wait() == 0
                continue
            # The doctor has findings.
            with suppress(SystemExit):
                call_command(command, *map(str, options))
        return capsys.readouterr().out

    return follow


@pytest.fixture
def problems(connection):
    """Return a function that returns what is wrong, as one text."""
    return lambda: " ".join(map(str, read_health(connection, get_settings()).problems))


def late_job(**fields):
    """Return a job that has been due for an hour."""
    return factories.pending_job(scheduled_at=factories.server_now() - HOUR, **fields)


@pytest.mark.process
def test_no_worker(follow, problems):
    quick.enqueue()
    entry = "Jobs are pending and no worker runs"
    assert entry in problems()

    follow(entry)

    assert entry not in problems()


def test_no_maintenance(follow, problems):
    factories.scheduled_job(due_in=-HOUR)
    entry = "No maintenance runs"
    assert entry in problems()
    assert "has not been staged" in problems()

    follow(entry)

    assert "has not been staged" not in problems()


def test_a_forgotten_pause(follow, problems):
    operations.pause(None, "mail")
    late_job(queue_name="mail")
    entry = "Queue 'mail' is paused"
    assert entry in problems()

    follow(entry)

    assert entry not in problems()


def test_late_jobs(follow, problems, processes):
    processes.connection.execute(WORKER)
    job = late_job(queue_name="mail")
    entry = "Jobs of queue 'mail' have been waiting"
    assert entry in problems()

    printed = follow(entry, _4711=job.id)

    assert "WANTED SLOTS" in printed
    assert "newsletters: paused" in printed
    assert printed.splitlines()[-1]


def test_dead_jobs(follow, problems):
    job = factories.dead_job(job_name="shop.jobs.bill")
    assert "job of shop.jobs.bill is dead" in problems()

    printed = follow("Jobs of shop.jobs.bill are dead", _4711=job.id)

    assert f"id: {job.id}\nstatus: dead\n" in printed
    assert "shop.jobs.bill is dead" not in problems()
    assert ActiveJob.objects.get().status == "pending"


def test_jobs_that_must_not_run(follow):
    factories.pending_jobs(3, job_name="shop.jobs.bill")
    other = factories.pending_job()

    follow("A release enqueues jobs that must not run")

    assert ActiveJob.objects.get().pk == other.pk


def test_a_late_schedule(follow, problems):
    CronSchedule.objects.create(
        name="nightly",
        job_name="shop.jobs.bill",
        queue_name="default",
        cron_expression="0 3 * * *",
        next_run_at=factories.server_now() - HOUR,
    )
    entry = "The schedule 'nightly' has not fired"
    assert entry in problems()

    follow(entry)

    assert ActiveJob.objects.get().job_name == "shop.jobs.bill"


def test_a_slow_database(follow, connect, monkeypatch):
    monkeypatch.setattr(server_checks, "LONGEST_IDLE", timedelta(0))
    with closing(connect(autocommit=False)) as forgotten:
        forgotten.execute("SELECT pg_current_xact_id()")

        printed = follow("The database is slow, or its disk is full")

        assert f"SELECT pg_terminate_backend({forgotten.info.backend_pid});" in printed


def test_jobs_that_wait_for_newer_code(follow):
    job = factories.waiting_job(JobStatus.RETRYABLE, due_in=HOUR)

    follow("Jobs wait for a worker that can run them", _4711=job.id)

    assert ActiveJob.objects.get().scheduled_at <= factories.server_now()


def test_an_open_breaker(follow, problems, declare):
    @declare(breaker="bank")
    def charge() -> None: ...

    charge.enqueue()
    run_jobs()
    operations.open_breaker(None, "bank", reason="They are down.")
    job = charge.enqueue()
    run_jobs()
    entry = "The breaker 'bank' is open"
    assert entry in problems()

    assert "They are down." in follow(entry, _4711=job.id)


def test_locked_tables(follow, connect, capsys):
    entry = "The tables of jobs cannot be read"
    with closing(connect(autocommit=False)) as migration:
        migration.execute("LOCK jobs_active")
        with pytest.raises(SystemExit):
            call_command("pgjobs_health")
        assert re.search(f"{entry}.*pgjobs_doctor", capsys.readouterr().out)

        assert f"SELECT pg_terminate_backend({migration.info.backend_pid});" in follow(entry)


def test_a_restored_backup(follow, connection):
    entry = "The database was restored from a backup"
    kept, lost = (quick.using(queue="payments").enqueue() for _ in range(2))
    ActiveJob.objects.filter(pk=lost.id).delete()
    with connection.transaction(force_rollback=True):
        # After RESTART, the rollback also undoes setval.
        connection.execute(f"ALTER SEQUENCE jobs_id RESTART {lost.id}")
        connection.execute("ALTER SEQUENCE jobs_fence RESTART")

        connection.execute(re.findall(r"```sql\n([^`]+)", ENTRIES[entry])[0])

        assert connection.execute("SELECT nextval('jobs_id')").fetchone()[0] > lost.id + 10**9
    assert f"\n{kept.id} " in follow(entry)
    assert run_jobs() == []


def test_each_entry_with_commands_is_tried():
    tests = Path(__file__).read_text(encoding="utf-8")
    entries = [entry for entry, text in ENTRIES.items() if "```console" in text]

    assert [entry for entry in entries if f'"{entry}"' not in tests] == []


WORKER = """
    INSERT INTO job_workers
        (worker_id, hostname, pid, queues, concurrency, started_at, heartbeat_at)
    VALUES ('one', 'one', 1, '{mail}', 10, now(), now())
"""
