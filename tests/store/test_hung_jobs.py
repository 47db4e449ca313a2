"""Which jobs and sessions an inspection or a force stop reaches."""

from __future__ import annotations

import psycopg
import pytest
from django.db import connection

from django_pgjobs.store.connections.pgpool import PGPOOL_COMMENT
from django_pgjobs.store.monitoring.jobs import job_query_comment
from django_pgjobs.store.run import hung_jobs
from tests.factories import pending_job
from tests.store.rows import HOUR

pytestmark = pytest.mark.django_db


def test_only_a_running_job_can_be_inspected():
    assert hung_jobs.request_inspection(connection, pending_job().id, duration=HOUR) is None


def test_a_session_is_spared_if_it_was_not_found_has_moved_on_or_belongs_to_pgpool(conninfo):
    with psycopg.connect(conninfo) as handler:
        found = [handler.info.backend_pid]
        for comment, pids in [
            (job_query_comment(1), []),
            (job_query_comment(2), found),
            (f"{job_query_comment(1)} {PGPOOL_COMMENT}", found),
        ]:
            handler.execute(f"{comment} SELECT 1")

            hung_jobs.end_sessions(connection, 1, pids)

            assert handler.execute("SELECT 1").fetchone() == (1,)
