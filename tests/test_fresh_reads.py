"""Neither an ORM cache nor a replica serves our rows, without any setting that says so."""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.util import find_spec

import pytest
from django.utils.connection import ConnectionDoesNotExist

from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop
from tests.fixtures.database import url_of

PROGRAM = """
import sys
import django, environ
from django.conf import settings

cache, job_id = sys.argv[1], int(sys.argv[2])
settings.configure(
    INSTALLED_APPS=[cache, "django.contrib.contenttypes", "django.contrib.auth", "django_pgjobs"],
    DATABASES={"default": environ.Env().db()},
    CACHALOT_UNCACHABLE_APPS=["contenttypes"],
    CACHEOPS={"*.*": {"ops": "all", "timeout": 3600}},
    # Nothing listens there, so any use of this cache fails.
    CACHEOPS_REDIS={"unix_socket_path": "redis.sock"},
)
django.setup()

from django.db import connection
from django_pgjobs import get_job
from django_pgjobs.models import ActiveJob

row = ActiveJob.objects.get()
for status in ("pending", "scheduled"):
    # Like a worker, write past Django.
    connection.connection.execute("UPDATE jobs_active SET status = %s", [status])
    row.refresh_from_db()
    print(get_job(job_id).status, row.status, ActiveJob.objects.pending().count())
assert "contenttypes" in settings.CACHALOT_UNCACHABLE_APPS
"""


@pytest.mark.slow
@pytest.mark.parametrize("cache", ["cachalot", "cacheops"])
def test_reads_see_what_a_worker_has_written(connection, tmp_path, cache):
    if find_spec(cache) is None:
        pytest.skip(f"{cache} is not installed")

    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, cache, str(noop.enqueue().id)],
        env={**os.environ, "DATABASE_URL": url_of(connection)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == ["pending pending 1", "scheduled scheduled 0"]


class ReplicaRouter:
    def db_for_read(self, model, **hints):
        return "missing replica"


def test_a_row_is_not_refreshed_from_a_replica(db, settings):
    noop.enqueue()
    settings.DATABASE_ROUTERS = [ReplicaRouter()]

    assert ActiveJob.objects.defer("status").get().status == "pending"


def test_a_row_is_refreshed_from_the_database_that_it_came_from():
    row = ActiveJob(pk=1)
    row._state.db = "other shard"

    with pytest.raises(ConnectionDoesNotExist, match="other shard"):
        row.refresh_from_db()
