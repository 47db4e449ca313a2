"""A rolling upgrade: workers of the previous code and of this one, each on the other's schema.

The code before is that of the newest release or, until there is one, of the last commit.
``PGJOBS_TEST_PREVIOUS`` names another.
"""

from __future__ import annotations

import dataclasses
import io
import os
import signal
import subprocess
import sys
import tarfile
from threading import Event

import psycopg
import pytest

from tests.acceptance.jobs import quick
from tests.fix_database import database, url_of
from tests.fix_workers import ROOT, running_processes, wait_until
from tests.own_server import insert_job

pytestmark = [pytest.mark.process, pytest.mark.thorough]

FIRST_MIGRATION = "django_pgjobs/migrations/sql/0001_initial.up.sql"


def git(*arguments):
    """Return what git writes; None if it fails, for instance in a clone without the history."""
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=False)
    return done.stdout if done.returncode == 0 else None


@pytest.fixture
def old_code(tmp_path):
    """Return a folder with the code before this one."""
    release = git("describe", "--tags", "--abbrev=0", "--match", "v*", "HEAD^")
    revision = os.environ.get("PGJOBS_TEST_PREVIOUS") or (release or b"HEAD^").decode().strip()
    archive = git("archive", revision, "django_pgjobs", "tests", "tools", "pyproject.toml")
    if archive is None:
        pytest.skip(f"git has no {revision}")
    if revision == "HEAD^" and git("diff", revision, "--", FIRST_MIGRATION):
        pytest.skip("The first migration was rewritten, as it may be until there is a release.")
    folder = tmp_path / "old"
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(folder, filter="data")
    where = [sys.executable, "-c", "import django_pgjobs; print(django_pgjobs.__file__)"]
    assert str(folder) in subprocess.check_output(where, cwd=folder, text=True)
    return folder


@pytest.fixture
def site(old_code, conninfo, tmp_path):
    """Return the old and the new processes of a database that the old code has migrated."""
    with (
        database(conninfo, "upgrade", empty=True) as address,
        psycopg.connect(address, autocommit=True) as connection,
        running_processes(tmp_path, url_of(connection), connection) as new,
    ):
        old = dataclasses.replace(new, code=old_code)
        assert old.start("migrate").wait() == 0
        yield old, new


def produce(url, stop):
    """Enqueue up to 200 jobs a second; return their ids."""
    ids = []
    with psycopg.connect(url, autocommit=True) as connection:
        while not stop.wait(0.005):
            ids.append(insert_job(connection, quick))
    return ids


def deploy(code, previous=()):
    """Start a worker and maintenance, see the worker run jobs, and stop the previous ones."""
    worker = code.worker(durations={"LEASE_DURATION": 45})
    started = [worker, code.maintenance()]
    wait_until(lambda: worker.output().count("job completed") >= 20, "it takes its share")
    for process in previous:
        process.send(signal.SIGTERM)
        assert process.wait() == 0
        assert " ERROR " not in process.output()
    return started


def test_new_workers_on_the_old_schema_work_or_ask_for_their_migration(site):
    _, new = site
    job_id = insert_job(new.connection, quick)

    worker = new.start("pgjobs_worker", "--until-empty")

    if worker.wait() == 0:
        assert new.status_of(job_id) == "completed"
    else:
        assert "Run manage.py migrate" in worker.output()
        assert new.value("SELECT claims FROM jobs_active") == 0


def test_an_upgrade_and_its_rollback_under_load_run_each_job_once(site, background):
    old, new = site
    stop = Event()
    load = background(produce, new.database_url, stop)
    try:
        running = deploy(old)
        assert new.start("migrate").wait() == 0
        running = deploy(new, running)
        deploy(old, running)
    finally:
        stop.set()
    ids = load.result()

    new.wait_until_empty()
    new.check_invariants(ids)
    assert sorted(event.job_id for event in new.events("end")) == ids
