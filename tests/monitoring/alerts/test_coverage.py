"""Caps on problems hide nothing silently, and cause no false recovery."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.alerts.incidents import IncidentTracker
from django_pgjobs.monitoring.alerts.watcher import ongoing_keys, problems_to_alert
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.problems import COUNT_AT_MOST, Kind
from tests import factories


@pytest.mark.slow
def test_problems_beyond_the_cap_are_counted_and_alerted(connection):
    due = factories.server_now() - timedelta(minutes=6)
    for number in range(13):
        factories.dead_job(fingerprint=f"f{number}")
        factories.CronScheduleFactory(name=f"s{number}", problem="No such zone.", next_run_at=due)
    connection.execute(
        "INSERT INTO maintenance_leader VALUES ('maintenance', 'm', now() + interval '1 min')"
    )

    symptoms = read_health_data(connection, get_settings())

    for kind in (Kind.DEAD_JOBS, Kind.LATE_SCHEDULE):
        *shown, more = [one for one in symptoms.problems if one.kind is kind]
        assert (len(shown), more.key, " 3 " in more.text) == (10, f"more:{kind}", True)
        assert sum(one.kind is kind for one in problems_to_alert(symptoms)) == 13


def test_an_error_that_newer_deaths_push_out_has_not_recovered(connection):
    factories.dead_job(fingerprint="old")
    before, tracker = read_health_data(connection, get_settings()), IncidentTracker()
    flood = replace(before, dead=[replace(before.dead[0], fingerprint="new", jobs=COUNT_AT_MOST)])
    start, interval = factories.server_now(), timedelta(seconds=10)

    def recoveries(symptoms, step):
        alerts = tracker.note(
            problems_to_alert(symptoms),
            ongoing_keys(symptoms),
            now=start + step * interval,
            interval=interval,
            database="default",
            is_urgent=True,
        )
        return sum(one.ended_at is not None for one in alerts)

    assert (recoveries(before, 0), recoveries(flood, 10)) == (0, 0)
    assert recoveries(replace(before, dead=[]), 20) == 2
