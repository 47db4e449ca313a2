"""Workers and migrations in projects that start Django in their own way."""

from __future__ import annotations

import re
import signal

import pytest

from django_pgjobs.worker.pools.process_runner import _signals_blocked
from tests.acceptance.hosts import FILES, JOBS, Project, exhaustive
from tests.fixtures.database import database
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def project(tables, tmp_path, conninfo):
    return Project(tmp_path, conninfo)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("manage.py staging pgjobs_worker --settings other", "other staging"),
        ("script.py pgjobs_worker", "live None"),
        exhaustive("manage.py pgjobs_worker --processes 1", "plain manage"),
        exhaustive("manage.py work", "plain manage"),
        exhaustive("-m accounts staging pgjobs_worker", "plain staging"),
        exhaustive(
            "-m configurations pgjobs_worker --settings classy --configuration Live", "live None"
        ),
        exhaustive("configured.py pgjobs_worker", "own None"),
        exhaustive("exclusive.py pgjobs_worker", "plain None"),
        exhaustive("busy.py pgjobs_worker", "plain None"),
        exhaustive("fixed.py", "plain None"),
        exhaustive("server.py", "plain wsgi"),
    ],
)
def test_a_child_repeats_the_preparations_and_nothing_else(project, connection, command, expected):
    connection.execute("SELECT pgjobs_enqueue('accounts.jobs.in_child', '{}')")

    lines = project.read_until(command, "^ran:")

    assert lines[-1] == f"ran: {expected}", lines
    assert lines.count("once") <= 1


def test_a_threads_print_is_shown_while_the_worker_runs(project, connection):
    connection.execute("SELECT pgjobs_enqueue('accounts.jobs.in_thread', '{}')")

    assert project.read_until("manage.py pgjobs_worker", "^ran:")[-1] == "ran: plain manage"


GEVENT = "from gevent import monkey; monkey.patch_all({})\n".format
EVENTLET = "import eventlet; eventlet.monkey_patch()\n"

GREEN_JOBS = """
from django.db import connection
from django_pgjobs import job
from django_pgjobs.exceptions import JobTimeout

@job(max_attempts=1)
def query():
    connection.cursor().execute("SELECT")
    coroutine.enqueue()

@job(max_attempts=1)
async def coroutine():
    await spin.aenqueue()

@job(timeout=1)
def spin():
    try:
        while True:
            abs(0)
    except JobTimeout:
        print("interrupted")
"""


@pytest.mark.parametrize(
    ("patch", "command"),
    [
        (GEVENT(""), "manage.py pgjobs_worker"),
        exhaustive(GEVENT(""), "manage.py pgjobs_worker --processes 1"),
        exhaustive(GEVENT(""), "server.py"),
        exhaustive(EVENTLET, "manage.py pgjobs_worker"),
    ],
    ids=["gevent", "supervised", "embedded", "eventlet"],
)
def test_jobs_run_and_time_out_under_monkey_patches(project, connection, patch, command):
    file = command.split()[0]
    program = FILES[file].replace("signal.pause()", "import time; time.sleep(600)")
    project.write(file, patch + program)
    project.write("accounts/jobs.py", GREEN_JOBS)
    connection.execute("SELECT pgjobs_enqueue('accounts.jobs.query')")

    lines = project.read_until(command, "^interrupted|cannot run")

    assert lines[-1] == "interrupted", lines
    # A supervisor's workers are not patched.
    assert sum("has patched" in line for line in lines) == ("--processes" not in command)


def test_greenlets_that_start_children_in_turns_leave_no_signal_blocked():
    first, second = _signals_blocked(), _signals_blocked()
    first.__enter__()
    second.__enter__()
    first.__exit__(None, None, None)
    second.__exit__(None, None, None)

    assert not signal.pthread_sigmask(signal.SIG_SETMASK, ())


@pytest.mark.parametrize(
    ("patch", "advice"), [(GEVENT(""), "first"), exhaustive(GEVENT("thread=False"), "queue=False")]
)
def test_a_worker_refuses_patches_that_break_threads(project, patch, advice):
    project.write("accounts/tasks.py", patch + "from django_pgjobs import job")

    lines = project.read_until("manage.py pgjobs_worker --skip-checks", "has patched|started")

    assert lines[-1].startswith("CommandError"), lines
    assert advice in lines[-1]


NIGHTLY = "from django_pgjobs import job\n@job(cron='0 3 * * *')\ndef nightly(): print('ran')\n"


@pytest.mark.parametrize(
    ("command", "debug", "syncs"),
    [
        ("manage.py pgjobs_worker --maintain", True, True),
        exhaustive("manage.py pgjobs_worker --reload", True, True),
        exhaustive("server.py", True, True),
        exhaustive("server.py", False, False),
        exhaustive("manage.py pgjobs_worker --maintain --processes 1", True, False),
    ],
)
def test_only_development_servers_sync_schedules(project, connection, command, debug, syncs):
    project.write("accounts/jobs.py", NIGHTLY)
    project.write("plain.py", (project.folder / "plain.py").read_text() + f"\nDEBUG = {debug}")
    connection.execute("SELECT pgjobs_enqueue('accounts.jobs.nightly')")

    lines = project.read_until(command, "^ran")

    assert connection.execute("SELECT count(*) FROM cron_schedules").fetchone() == (syncs,)
    assert any("manage.py migrate" in line for line in lines) is not syncs


def test_a_worker_reports_a_schedule_that_was_not_migrated(project, connection):
    project.write("accounts/jobs.py", NIGHTLY)
    query = "SELECT 1 FROM job_workers WHERE unsynced_schedules = '{accounts.jobs.nightly}'"

    with project.start("manage.py pgjobs_worker --maintain"):
        wait_until(lambda: connection.execute(query).fetchone(), "the worker has compared")


def test_the_problem_of_a_schedule_that_a_rollback_left_names_migrate(project):
    project.write("accounts/jobs.py", NIGHTLY)
    project.run("manage.py pgjobs_schedules --sync")
    project.write("accounts/jobs.py", JOBS)

    output, _ = project.run("manage.py pgjobs_health")

    assert re.search(r"nightly.*manage.py\s+migrate", output, re.S)


def test_a_data_migration_is_told_a_dependency_that_works(project, conninfo):
    migration = """
from django.db import migrations
from accounts.jobs import in_thread
class Migration(migrations.Migration):
    dependencies = [{}]
    operations = [migrations.RunPython(lambda *args: in_thread.enqueue())]
"""
    project.write("accounts/migrations/__init__.py", "")
    project.write("accounts/migrations/0001_fill.py", migration.format(""))
    with database(conninfo, "new", empty=True) as address:
        project.use(address)

        output, _ = project.run("manage.py migrate accounts")

        advice = re.search(r"must depend on (\('django_pgjobs', '\w+'\))", output)
        assert advice, output
        project.write("accounts/migrations/0001_fill.py", migration.format(advice[1]))
        output, exit_code = project.run("manage.py migrate")
        assert exit_code == 0, output
