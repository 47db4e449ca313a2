"""Under call_command(), a command returns, and leaves the caller's process as it was."""

from __future__ import annotations

import pytest

from tests.acceptance.hosts import Project, exhaustive

pytestmark = pytest.mark.exhaustive

JOBS = """
import os, signal, subprocess, threading
from concurrent.futures import ThreadPoolExecutor
from asgiref.sync import sync_to_async
from django.db import connection
from django_pgjobs import job

def ask(sql="SELECT current_database()"):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]

@job(pool="processes", max_attempts=1)
def in_child():
    return ask()

@job
def in_thread():
    return ask()

@job
async def in_loop():
    return await sync_to_async(ask)()

@job(timeout=60)
def is_patched():
    return hasattr(subprocess.Popen.kill, "__wrapped__")

@job(timeout=0.05, max_attempts=1)
def spin():
    while True:
        abs(0)

@job
def hang():
    waiting = ThreadPoolExecutor().submit(threading.Event().wait)
    os.kill(os.getpid(), signal.SIGTERM)
    waiting.result()
"""

START = """
import django, gc, logging, os, signal, subprocess, sys, threading
django.setup()
from django.core.management import call_command
from django.db import connection, transaction
from accounts.jobs import *

def state():
    loggers = map(logging.getLogger, ["", "django_pgjobs", "celery.task"])
    return [
        [(one.handlers.copy(), one.level, one.propagate) for one in loggers],
        list(map(signal.getsignal, signal.Signals)),
        logging.getLogRecordFactory(), sys.unraisablehook, sys.stdout.line_buffering,
        subprocess.Popen.__init__, subprocess.Popen.kill, gc.get_freeze_count() > 10_000,
        connection.execute_wrappers.copy(),
    ]

def call(*command):
    before = state()
    try:
        call_command(*command)
    finally:
        connection.ensure_connection()
        assert state() == before, (state(), before)

def join_threads():
    for thread in threading.enumerate()[1:]:
        thread.join(20)
        assert not thread.is_alive(), thread

def stop_at(logger):
    stop = lambda record: os.kill(os.getpid(), signal.SIGTERM) or filters.clear()
    (filters := logging.getLogger(logger).filters).append(stop)
"""


@pytest.fixture
def run(tables, tmp_path, conninfo):
    """Return a function that runs a script, which must reach its end and exit with ``code``."""
    project = Project(tmp_path, conninfo)
    project.write("accounts/jobs.py", JOBS)

    def run(script, settings="", code=0):
        project.write("plain.py", f"{(tmp_path / 'plain.py').read_text()}\n{settings}")
        project.write("caller.py", f"{START}{script}\nprint('the end', flush=True)")
        output, actual = project.run("caller.py")
        assert (actual, "the end\n" in output) == (code, True), output

    return run


@pytest.mark.slow
def test_a_worker_returns_and_undoes_its_changes_each_time(run):
    run(
        """
for _ in range(2):
    job = is_patched.enqueue()
    connection.close()
    call("pgjobs_worker", "--until-empty", "--maintain", "--alive-file=alive")
    assert job.result is True
join_threads()
"""
    )


@pytest.mark.slow
def test_a_script_exits_with_the_code_of_a_failure(run):
    run(
        """
spin.enqueue()
try:
    call("pgjobs_worker", "--until-empty")
finally:
    join_threads()
    print("the end")
""",
        code=5,
    )


@pytest.mark.parametrize(
    ("logger", "command"),
    [("maintenance", "pgjobs_maintain"), exhaustive("supervisor", "pgjobs_worker --processes=1")],
)
def test_a_signal_ends_only_the_command(run, logger, command):
    run(
        f"""
call("pgjobs_maintain", "--once")
stop_at("django_pgjobs.{logger}")
with transaction.atomic():
    call(*{command.split()})
    ask()
join_threads()
"""
    )


def test_a_worker_runs_outside_the_main_thread(run):
    run(
        """
job = in_thread.enqueue()
ThreadPoolExecutor().submit(call_command, "pgjobs_worker", "--until-empty").result()
assert job.result == ask()
"""
    )


def test_the_changes_for_celery_are_undone(run):
    run(
        """
from celery import Celery
app = Celery(broker="pgjobs://")
app.set_default()
import celery.utils.log
app.task(name="mark")(lambda: None)
started, original = [], celery.Task.__call__
celery.signals.after_setup_logger.connect(lambda **_: started.append(1), weak=False)
call("pgjobs_worker", "--until-empty")
assert started and celery.Task.__call__ is original
""",
        "PGJOBS = {'CELERY_APP': '__main__.app'}",
    )


def test_every_pool_uses_the_callers_database_and_disconnects(run):
    run(
        """
import plain
connection.settings_dict["NAME"] = plain.FOR_TESTS
jobs = [one.enqueue() for one in (in_child, in_thread, in_loop)]
opened = []
note = lambda connection, **_: opened.append(connection)
django.db.backends.signals.connection_created.connect(note)
call("pgjobs_worker", "--until-empty")
assert [job.result for job in jobs] == [plain.FOR_TESTS] * 3
join_threads()
assert opened and not any(one.connection for one in opened)
""",
        "FOR_TESTS = DATABASES['default']['NAME']\n"
        "DATABASES['default'].update(NAME='postgres', CONN_MAX_AGE=None)",
    )


def test_a_hung_handler_does_not_keep_a_script_from_exiting(run):
    script = "hang.enqueue(); call('pgjobs_worker')"

    run(script, "PGJOBS = {'SHUTDOWN_TIMEOUT': 0.1}", code=3)


def test_the_checks_leave_no_pool_for_parallel_tests_to_inherit(run):
    pytest.importorskip("psycopg_pool")
    run(
        """
from django.test.utils import setup_test_environment
setup_test_environment()
call_command("check", databases=["default"])
assert connection.connection is None and connection.pool.closed
assert ask()
""",
        "DATABASES['default']['OPTIONS']['pool'] = True",
    )


def test_a_worker_leaves_the_queues_that_its_flag_excludes(run):
    run(
        """
jobs = [is_patched.using(queue=queue).enqueue() for queue in ("video", "bulk", "other")]
call_command("pgjobs_worker", "--until-empty", "--exclude-queues", "video,bulk")
assert [job.status for job in jobs] == ["pending", "pending", "completed"]
"""
    )
