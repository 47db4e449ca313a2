"""Metrics and checks for autovacuum lag, wraparound, replication lag, memory and timeouts."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from django.db import connection as django_connection

from django_pgjobs.checks import check_statement_timeout
from django_pgjobs.conf import get_settings
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.monitoring.metrics import read_samples_from, samples_of_database
from django_pgjobs.store.maintenance.database_state import read_database_state
from tests.monitoring.findings import HEALTHY, findings_of


def test_the_metrics_come_from_the_last_inspection(connection):
    connection.execute("VACUUM jobs_active")
    Inspector().run_once(connection, batch_size=1)

    names = {name for name, *_ in read_samples_from(connection, get_settings())}

    assert {"pgjobs_table_rows", "pgjobs_vacuum_age_seconds", "pgjobs_transaction_id_age"} <= names
    assert read_database_state(connection).memory["maintenance_work_mem"] > 0


def test_a_stale_inspection_has_no_metrics():
    assert list(samples_of_database(replace(HEALTHY, age=timedelta(hours=1)))) == []


@pytest.mark.parametrize(
    ("changes", "checks"),
    [
        ({"flush_lag": 61.0, "replay_lag": 61.0}, ["replication"]),
        ({"flush_lag": 0.1, "replay_lag": 3_600.0}, []),
        ({"memory": {"maintenance_work_mem": 65_536, "autovacuum_work_mem": -1}}, []),
        ({"memory": {"maintenance_work_mem": 1_024, "autovacuum_work_mem": -1}}, ["memory"]),
        ({"memory": {"maintenance_work_mem": 65_536, "autovacuum_work_mem": 1_024}}, ["memory"]),
    ],
)
def test_a_slow_standby_and_little_memory_are_findings(changes, checks):
    assert [check for check, *_ in findings_of(replace(HEALTHY, **changes))] == checks


@pytest.mark.parametrize(("timeout", "ids"), [("0", ["pgjobs.W020"]), ("5min", [])])
def test_the_deploy_check_asks_for_a_statement_timeout(db, timeout, ids):
    with django_connection.cursor() as cursor:
        cursor.execute("SELECT set_config('statement_timeout', %s, true)", [timeout])

    assert [one.id for one in check_statement_timeout(databases=["default"])] == ids
    assert check_statement_timeout() == []
