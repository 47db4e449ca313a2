"""A stand-in: when it leads, and when it deletes history."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db.models import F

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.stand_in import StandIn
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.internal import CronRun, MaintenanceLeader, MaintenanceState
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.maintenance.upkeep import take_leadership
from django_pgjobs.worker.startup_checks import check_connections
from tests import factories
from tests.maintenance.services import Recording

pytestmark = pytest.mark.usefixtures("tables")

DAY = timedelta(days=1)
HOUR = timedelta(hours=1)


@pytest.fixture
def old_history(settings):
    """Return a function that tells whether a job and a scheduled time of last year are left."""
    # Deleting rows is faster than creating and dropping partitions, and has the same retention.
    settings.PGJOBS = {"MAINTENANCE_DDL": False}
    then = factories.server_now() - 365 * DAY
    factories.completed_job(completed_at=then)
    schedule = factories.CronScheduleFactory(enabled=False)
    CronRun.objects.create(schedule_id=schedule.pk, slot_at=then, recorded_at=then, kind="skipped")
    return lambda: [CompletedJob.objects.exists(), CronRun.objects.exists()]


def run(kind):
    assert kind.from_settings(get_settings(), Registry()).run_once() == {}


def lead_for(time):
    MaintenanceState.objects.update(stand_in_since=F("stand_in_since") - time)


def stay_away_for(time):
    lead_for(time)
    MaintenanceState.objects.update(stand_in_seen_at=F("stand_in_seen_at") - time)


@pytest.mark.quick
def test_the_default_retention_applies_after_a_week(old_history):
    run(StandIn)
    lead_for(7 * DAY - HOUR)
    run(StandIn)
    assert old_history() == [True, True]

    lead_for(HOUR)
    run(StandIn)

    assert old_history() == [False, False]


def test_a_retention_in_its_own_settings_applies_at_once(old_history, settings):
    settings.PGJOBS = settings.PGJOBS | {"HISTORY_RETENTION": 90 * DAY}

    run(StandIn)

    assert old_history() == [False, False]


def test_dedicated_maintenance_starts_the_week_again(old_history, settings):
    run(StandIn)
    lead_for(30 * DAY)
    of_workers = settings.PGJOBS
    settings.PGJOBS = of_workers | {"HISTORY_RETENTION": None}
    run(Maintainer)

    settings.PGJOBS = of_workers
    run(StandIn)

    assert old_history() == [True, True]


def test_time_without_a_stand_in_neither_counts_nor_starts_the_week_again(old_history):
    run(StandIn)
    lead_for(6 * DAY)
    stay_away_for(30 * DAY)
    run(StandIn)
    assert old_history() == [True, True]

    lead_for(DAY - timedelta(minutes=10))
    # The usual time between two runs.
    stay_away_for(timedelta(minutes=11))
    run(StandIn)

    assert old_history() == [False, False]


@pytest.mark.slow
def test_it_creates_partitions_during_the_week_and_drops_none(old_history, settings, connection):
    settings.PGJOBS = {}

    run(StandIn)

    assert old_history() == [True, True]
    assert connection.execute("SELECT count(*) FROM jobs_completed_default").fetchone() == (0,)


@pytest.fixture
def service():
    return Recording()


@pytest.fixture
def stand_in(service):
    session = Session("default", "test")
    yield StandIn(session, [service], with_ddl=True)
    session.close()


def hold_election(stand_in):
    stand_in._renew_at = 0.0
    stand_in._run_pass()


@pytest.mark.quick
def test_it_gives_way_to_dedicated_maintenance_and_returns(stand_in, service, connection):
    hold_election(stand_in)
    assert service.runs == 1

    assert take_leadership(connection, name="maintenance", leader_id="it", term=timedelta(0, 15))
    hold_election(stand_in)
    assert (service.runs, MaintenanceLeader.objects.get().leader_id) == (1, "it")

    MaintenanceLeader.objects.all().delete()
    hold_election(stand_in)
    assert service.runs == 2


def test_it_leads_only_once_its_role_may(stand_in, service, caplog):
    caplog.set_level("INFO", "django_pgjobs")
    # This role can write every table, but not create partitions.
    stand_in._session.connection.execute("SET ROLE pg_write_all_data")
    for _ in range(2):
        hold_election(stand_in)
        stand_in._role_checked_at -= 60
    assert (service.runs, caplog.text.count("pgjobs_maintain")) == (0, 1)

    stand_in._session.connection.execute("RESET ROLE")
    hold_election(stand_in)

    assert service.runs == 1


@pytest.mark.parametrize(("has_leader", "needed"), [(False, "100001"), (True, "100000")])
def test_it_needs_another_connection_unless_a_leader_has_it(
    connection, caplog, has_leader, needed
):
    if has_leader:
        take_leadership(connection, name="maintenance", leader_id="it", term=HOUR)

    check_connections(get_settings(), 100_000, stands_in=True)

    assert needed in caplog.text
