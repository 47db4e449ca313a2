"""After an erasure, and after the retention period, a dump has no trace of a job's data."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.operations import Person, erase
from django_pgjobs.schema.job_data import DATA_LOCATIONS
from django_pgjobs.testing import advance, run_jobs

from .markers import HOUR, SETTINGS, plant, plant_as_operator, plant_in_celery, tables_with

pytestmark = pytest.mark.slow

MARKER = "marker@example.com"

#: Only running processes keep rows in these.
NOT_PLANTED = {
    "database_state",
    "job_seats",
    "pgjobs_alerts",
    "pgjobs_celery_bus",
    "pgjobs_gate_changes",
    "pgjobs_reservations",
    "pgjobs_tickets",
}


@pytest.fixture(autouse=True)
def _configured(tables, settings):
    settings.PGJOBS = {**SETTINGS, "CELERY_APP": "tests.celery.transport.tasks.app"}


def test_an_erasure_leaves_no_marker(declare, conninfo):
    plant(declare, MARKER, MARKER)
    plant_in_celery(MARKER)
    plant_as_operator(MARKER, MARKER)
    assert tables_with(conninfo, MARKER) | NOT_PLANTED == {place.table for place in DATA_LOCATIONS}

    erase(Person(text=MARKER))

    assert tables_with(conninfo, MARKER) == set()


def test_erasing_a_shorter_address_leaves_every_marker(declare, conninfo):
    plant(declare, MARKER, MARKER)
    plant_in_celery(MARKER)
    plant_as_operator(MARKER, MARKER)
    before = tables_with(conninfo, MARKER)

    done = [erase(Person(text=text)) for text in (MARKER[1:], MARKER[:-1])]

    assert [one.jobs + one.entries for one in done] == [0, 0]
    assert tables_with(conninfo, MARKER) == before


@pytest.mark.parametrize("drops_partitions", [False, True])
def test_retention_leaves_no_marker(declare, conninfo, connection, drops_partitions):
    plant(declare, MARKER, MARKER)
    plant_in_celery(MARKER)
    advance(2 * HOUR)
    run_jobs(raise_errors=False)
    move_to_the_past(connection)
    partitioner = Partitioner(days_ahead=0, retention=timedelta(days=90), ddl=drops_partitions)

    # The first run moves old rows to their partition, and the last deletes the batch.
    for _ in range(3):
        partitioner.run_once(connection, batch_size=100)
    assert not Maintainer.from_settings(get_settings(), registry).run_once()

    assert tables_with(conninfo, MARKER) == set()


def move_to_the_past(connection):
    times = connection.execute(
        "SELECT table_name, array_agg(column_name::text) FROM information_schema.columns "
        "WHERE table_name = ANY (%s) AND udt_name = 'timestamptz' GROUP BY 1",
        [[place.table for place in DATA_LOCATIONS if place.table != "admin_audit_log"]],
    )
    for table, columns in times.fetchall():
        changes = ", ".join(f"{name} = {name} - interval '100 days'" for name in columns)
        connection.execute(f"UPDATE {table} SET {changes}")
