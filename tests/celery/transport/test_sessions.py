"""The database sessions of tasks in Celery's own worker."""

from __future__ import annotations

import json
import sys

import celery
import pytest

from tests.celery.transport.workers import configure, events, start
from tests.fixtures.workers import PATIENCE

from . import sessions

__all__ = ["events", "start"]

pytestmark = pytest.mark.exhaustive

INCLUDE = f"--include={sessions.__name__}"

#: Queries, and whether their session may serve the next task.
QUERIES = {
    "SELECT pg_advisory_lock(7)": True,
    "SET TIME ZONE 'Asia/Tokyo'": True,
    "SET search_path = tenant_7, public": True,
    "SET ROLE pg_monitor": True,
    "CREATE TEMPORARY TABLE basket ()": True,
    "SELECT 1 / 0": True,
    "SET app.tenant = 7": False,
    "SELECT set_config('app.tenant', '7', true)": False,
    "BEGIN": False,
    "SET transaction_read_only = on; CREATE TABLE refused ()": False,
    "SELECT pg_terminate_backend(pg_backend_pid())": False,
}


def visit(query="SELECT 1", **options):
    return sessions.visit.delay(query, **options).get(PATIENCE, interval=0.02)


def what_follows(query, **options):
    """Return whether the next task gets the same session, and whether that is as good as new."""
    session, state = visit(query, **options)
    next_session, next_state = visit()
    return next_session == session, next_state == state


def test_a_child_reuses_a_session_only_as_good_as_new(start):
    start(INCLUDE)

    for query, is_reused in QUERIES.items():
        assert what_follows(query) == (is_reused, True), query
    assert what_follows("SET app.tenant = 7", is_composed=True) == (False, True)


def test_conn_max_age_keeps_state_only_where_celery_respects_it(processes, start):
    processes.environment["CELERY_TEST_DATABASE"] = json.dumps({"CONN_MAX_AGE": 600})
    start(INCLUDE)

    assert what_follows("SET search_path = tenant_7") == (True, celery.VERSION >= (5, 6))


class TestWithoutReuse:
    def test_the_setting_turns_it_off(self, start):
        start(INCLUDE, REUSE_CONNECTIONS=False)

        assert what_follows("SELECT 1") == (False, True)

    def test_celery_db_reuse_max_keeps_a_connection_and_then_replaces_it(self, processes, start):
        configure(processes, worker_concurrency=1, CELERY_DB_REUSE_MAX=3)
        start(INCLUDE)

        assert what_follows("SET search_path = tenant_7") == (True, False)
        assert len({visit()[0] for _ in range(6)}) > 1

    @pytest.mark.parametrize("pool", ["threads", "solo", "gevent", "eventlet"])
    def test_other_pools_connect_for_each_task(self, start, pool):
        start(INCLUDE, f"--pool={pool}")

        assert what_follows("SELECT 1") == (False, True)

    def test_djangos_pool_gets_its_only_connection_back(self, processes, start):
        options = {"pool": {"min_size": 1, "max_size": 1}}
        processes.environment["CELERY_TEST_DATABASE"] = json.dumps({"OPTIONS": options})
        start(INCLUDE)

        assert visit()[1] == visit()[1] == visit()[1]

    def test_a_poolers_session_is_not_reset(self, processes, start, pooler):
        with pooler(1) as bouncer:
            processes.database_url = bouncer.url(processes.connection.info.dbname)
            start(INCLUDE, LISTEN=False)

            assert what_follows("CREATE TEMPORARY TABLE basket ()") == (True, False)


@pytest.mark.skipif(sys.platform != "linux", reason="It reads Linux's socket options.")
def test_a_tasks_connection_sends_keepalives_after_a_minute(start):
    start(INCLUDE)

    assert sessions.read_keepalive.delay().get(PATIENCE, interval=0.02) == 60
