"""Follow each troubleshooting entry on a broken deployment, and check that it helps."""

from __future__ import annotations

import ast
import json
import re
import shlex
from contextlib import closing, suppress
from datetime import timedelta
from pathlib import Path

import pytest
from django.core.management import call_command

import django_pgjobs
from django_pgjobs import operations
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob, CronSchedule, QueueConfig
from django_pgjobs.monitoring.database import server_checks
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.monitoring.status.problems import Subject
from django_pgjobs.states import JobStatus
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.acceptance.jobs import quick

from .blocks import DOCS, blocks_of

PAGE = DOCS / "operate" / "troubleshooting.md"

#: The text of each entry, by its heading.
ENTRIES = dict(entry.split("\n", 1) for entry in PAGE.read_text("utf-8").split("\n## ")[1:])

HOUR = timedelta(hours=1)


@pytest.fixture
def follow(processes, capsys):
    """Return a function that runs an entry's commands and returns their output."""

    def follow(entry, **names):
        capsys.readouterr()
        for line in re.findall(r"^\$ python manage.py (.+)$", ENTRIES[entry], re.MULTILINE):
            command, *options = [names.get(f"_{word}", word) for word in shlex.split(line)]
            if command == "pgjobs_worker":
                assert processes.start(command, *options).wait() == 0
                continue
            # pgjobs_doctor exits with 1 if it has findings.
            with suppress(SystemExit):
                call_command(command, *map(str, options))
        return capsys.readouterr().out

    return follow


@pytest.fixture
def health(connection):
    """Return a function that runs the health check."""
    return lambda: read_health(connection, get_settings())


def reported(health, subject):
    """Return the names in the health check's problems about a subject."""
    every = [one for cause in health.problems for one in (cause, *cause.consequences)]
    return [problem.name for problem in every if problem.subject is subject]


def late_job(**fields):
    """Return a job that has been due for an hour."""
    return factories.pending_job(scheduled_at=factories.server_now() - HOUR, **fields)


def test_why_names_the_job_and_its_paused_queue(follow):
    operations.pause("mail")
    job = factories.pending_job(queue_name="mail")

    assert "mail is paused" in follow("Why is my job not running?", _4712=job.id)


@pytest.mark.slow
def test_no_worker(follow, health):
    quick.enqueue()
    assert [one.subject for one in health().problems if one.is_error] == [Subject.SITE]

    follow("Jobs are stuck in pending")

    assert not any(problem.is_error for problem in health().problems)
    assert not ActiveJob.objects.exists()


@pytest.mark.exhaustive
def test_no_maintenance(follow, health):
    factories.scheduled_job(due_in=-HOUR)
    vitals = health().vitals
    assert (vitals.leader_id, vitals.overdue) == (None, 1)

    follow("The maintenance process is not running")

    assert health().vitals.overdue == 0


def test_a_forgotten_pause(follow, health):
    operations.pause("mail")
    late_job(queue_name="mail")
    assert reported(health(), Subject.PAUSED_QUEUE) == ["mail"]

    follow("A queue is paused")

    assert reported(health(), Subject.PAUSED_QUEUE) == []


def test_late_jobs(follow, health, processes):
    processes.connection.execute(WORKER)
    job = late_job(queue_name="mail")
    assert reported(health(), Subject.QUEUE) == ["mail"]

    printed = follow("The queue is backed up and latency is high", _4711=job.id)

    assert "WANTED SLOTS" in printed
    assert QueueConfig.objects.get(pk="newsletters").paused
    assert f"#{job.id}" in printed.splitlines()[-1]


def test_blocked_jobs(follow, health):
    factories.LimitFactory(at_a_time_override=0)
    job = late_job(status="blocked", held_by="limit bank")
    assert reported(health(), Subject.LIMIT) == ["bank"]

    assert "'bank'" in follow("Jobs are blocked by a limit, a group or another job", _4711=job.id)


@pytest.mark.exhaustive
def test_dead_jobs(follow, health):
    job = factories.dead_job(job_name="shop.jobs.bill")
    assert len(reported(health(), Subject.DEAD_JOBS)) == 1

    printed = follow("Jobs have failed permanently", _4711=job.id)

    assert f"id: {job.id}\nstatus: dead\n" in printed
    assert reported(health(), Subject.DEAD_JOBS) == []
    assert ActiveJob.objects.get().status == JobStatus.PENDING


@pytest.mark.exhaustive
def test_jobs_that_must_not_run(follow):
    factories.pending_jobs(3, job_name="shop.jobs.bill")
    other = factories.pending_job()

    follow("A bad deploy enqueued jobs that must not run")

    assert ActiveJob.objects.get().pk == other.pk


def test_a_late_schedule(follow, health):
    CronSchedule.objects.create(
        name="nightly",
        job_name="shop.jobs.bill",
        queue_name="default",
        cron_expression="0 3 * * *",
        next_run_at=factories.server_now() - HOUR,
    )
    assert reported(health(), Subject.SCHEDULE) == ["nightly"]

    follow("A periodic task or cron schedule did not run")

    assert ActiveJob.objects.get().job_name == "shop.jobs.bill"


def test_a_slow_database(follow, connect, monkeypatch):
    monkeypatch.setattr(server_checks, "LONGEST_IDLE", timedelta(0))
    with closing(connect(autocommit=False)) as forgotten:
        forgotten.execute("SELECT pg_current_xact_id()")

        printed = follow("The database is slow, bloated or out of disk space")

        assert f"SELECT pg_terminate_backend({forgotten.info.backend_pid});" in printed


def test_jobs_that_wait_for_newer_code(follow):
    job = factories.waiting_job(JobStatus.RETRYABLE, due_in=HOUR)

    follow("Workers do not recognize a job (unregistered task)", _4711=job.id)

    assert ActiveJob.objects.get().scheduled_at <= factories.server_now()


@pytest.mark.exhaustive
def test_an_open_breaker(follow, health, declare):
    @declare(breaker="bank")
    def charge() -> None: ...

    charge.enqueue()
    run_jobs()
    operations.open_breaker("bank", reason="They are down.")
    job = charge.enqueue()
    run_jobs()
    assert reported(health(), Subject.OPEN_BREAKER) == ["bank"]

    printed = follow("Jobs are blocked by an open circuit breaker", _4711=job.id)

    assert "They are down." in printed


@pytest.mark.exhaustive
def test_locked_tables(follow, connect, capsys):
    with closing(connect(autocommit=False)) as migration:
        migration.execute("LOCK jobs_active")
        with pytest.raises(SystemExit):
            call_command("pgjobs_health")
        (problem,) = json.loads(capsys.readouterr().out)["problems"]
        assert "lock timeout" in problem
        assert "pgjobs_doctor" in problem

        printed = follow("Lock timeout or permission denied on the job tables")

        assert f"SELECT pg_terminate_backend({migration.info.backend_pid});" in printed


@pytest.mark.exhaustive
def test_a_restored_backup(follow, connection):
    entry = "Restoring the database from a backup"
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


@pytest.mark.slow
def test_each_quoted_message_is_in_the_source():
    package = Path(django_pgjobs.__file__).parent
    files = [*package.glob("monitoring/**/*.py"), *package.glob("management/**/*.py")]
    # The fixed parts of each string's first sentence.
    sentences = [
        re.split(r"%\(\w+\)[sd]", node.value.split(". ")[0])
        for file in files
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]
    # A sentence that is nearly all placeholders would match any quote.
    patterns = [".+".join(map(re.escape, one)) for one in sentences if len("".join(one)) > 15]
    message = re.compile("|".join(patterns))
    blocks = [block.code for block in blocks_of(PAGE) if block.language == "text"]
    quotes = "".join(blocks).splitlines()

    assert quotes
    assert [quote for quote in quotes if not message.match(quote)] == []


WORKER = """
    INSERT INTO job_workers
        (worker_id, hostname, pid, queues, concurrency, started_at, heartbeat_at)
    VALUES ('one', 'one', 1, '{mail}', 10, now(), now())
"""
