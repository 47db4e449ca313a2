"""A database outage gets one alert and one recovery, although processes restart during it."""

from __future__ import annotations

import json
import tempfile
from contextlib import contextmanager
from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.store.maintenance.upkeep import take_leadership
from tests.fixtures.workers import wait_until
from tests.monitoring.alerts.watching import received
from tests.tiers import sample

__all__ = ["received"]

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def start(connection, settings, received, tmp_path, monkeypatch):
    """Return a function that makes a watcher on a host, which has its own temporary directory."""
    settings.PGJOBS = {"ALERT_INTERVAL": 0.1, "MAINTENANCE_DDL": False}
    take_leadership(connection, name="maintenance", leader_id="x", term=timedelta(hours=1))
    watchers = []

    def start(host, **options):
        if host != "read-only":
            (tmp_path / host).mkdir(exist_ok=True)
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / host))
        watchers.append(Watcher(get_settings(), **options))
        return watchers[-1]

    yield start
    for watcher in watchers:
        watcher.resign()


@contextmanager
def outage(connection):
    connection.execute("ALTER TABLE pgjobs_alerts RENAME TO away")
    try:
        yield
    finally:
        connection.execute("ALTER TABLE away RENAME TO pgjobs_alerts")
        connection.execute("UPDATE pgjobs_alerts SET expires_at = now()")


def run_until(watchers, condition):
    wait_until(lambda: any(one.step() for one in watchers) or condition(), "the alerts arrive")


def assert_resolved_once(watchers, received):
    run_until(watchers, lambda: received[-1].ended_at)
    for watcher in watchers * 2:
        watcher.step()
        watcher.resign()
    events = [(one.id, bool(one.ended_at)) for one in received if one.kind == "unavailable"]
    assert events == [(received[0].id, False), (received[0].id, True)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hosts", "failures"), [("aaa", 2), ("a", 0), ("bcd", 2), (["read-only"], 2)]
)
def test_a_replacement_resolves_the_alert(start, connection, received, hosts, failures):
    first = start("a")
    first.step()
    with outage(connection):
        run_until([first], lambda: received)
        first.resign()
        others = [start(host) for host in hosts]
        for watcher in others * failures:
            watcher.step()
    assert_resolved_once(others, received)


@pytest.mark.slow
def test_a_switchover_sends_no_alert(start, connection, received, settings):
    # The outage can't last three of these.
    settings.PGJOBS = {**settings.PGJOBS, "ALERT_INTERVAL": timedelta(minutes=5)}
    holder, standby = start("a"), start("b")
    holder.step()
    with outage(connection):
        for watcher in [holder, standby] * 3:
            watcher.step()
    for watcher in [standby, holder] * 2:
        watcher.step()
    for watcher in [holder, standby]:
        watcher.resign()

    assert received == []


def test_a_holder_that_exits_in_an_outage_does_not_wait(start, connection, received, settings):
    settings.PGJOBS = {**settings.PGJOBS, "ALERT_INTERVAL": timedelta(minutes=5)}
    holder = start("a")
    holder.step()
    with outage(connection):
        for _ in range(2):
            holder.step()
        holder.resign()

    assert [one.kind for one in wait_until(lambda: received, "it arrives")] == ["unavailable"]


def test_a_standby_leaves_the_recovery_to_a_living_holder(start, connection, received):
    holder, standby = start("a"), start("b")
    holder.step()
    with outage(connection):
        run_until([standby, holder], lambda: received)
    assert_resolved_once([standby, holder], received)


def test_twenty_workers_that_start_in_an_outage_send_one_alert(start, connection, received):
    with outage(connection):
        watchers = [start("a", maintains=True) for _ in range(17)] + [*map(start, "bcd")]
        run_until(watchers, lambda: received)
    assert_resolved_once(watchers, received)


def test_a_database_that_starts_late_is_no_outage(start, connection, received):
    stopped = start("a")
    stopped.step()
    stopped.resign()
    with outage(connection):
        watcher = start("a", maintains=True)
        for _ in range(6):
            watcher.step()
    is_watching = "SELECT FROM pgjobs_alerts WHERE expires_at > now()"
    run_until([watcher], lambda: connection.execute(is_watching).rowcount)
    watcher.resign()
    assert received == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    sample(
        [
            "pgjobs_worker",
            "pgjobs_maintain",
            "pgjobs_worker --maintain",
            "pgjobs_worker --processes=2",
        ]
    ),
)
def test_a_process_alerts_while_it_waits_for_the_database(processes, web, tmp_path, command):
    name = processes.connection.info.dbname
    processes.database_url = processes.database_url.replace(name, "missing")
    options = {"ALERT_WEBHOOK_URL": web.url, "ALERT_INTERVAL": 0.1}
    processes.environment |= {"PGJOBS_TEST_SETTINGS": json.dumps(options), "TMPDIR": str(tmp_path)}
    processes.start(*command.split())
    wait_until(lambda: web.texts, "the alert arrives")
