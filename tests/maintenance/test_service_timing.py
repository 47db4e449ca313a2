"""When the maintainer runs a service: one pass of its loop at a time, on a clock of the test."""

from __future__ import annotations

from random import Random

import pytest
from psycopg import errors

from django_pgjobs import signals
from django_pgjobs.maintenance import maintainer as module
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.service import Report
from tests.maintenance.services import Recording
from tests.store.rows import HOUR, select

BLOCKED = Report(is_blocked=True)


@pytest.fixture
def maintain(session, monkeypatch):
    """Return a function that takes services, and returns one for a pass at a given second."""

    def maintain(*services):
        maintainer = Maintainer(session, services, random=Random(1))

        def runs_at(second):
            monkeypatch.setattr(module, "monotonic", lambda: second)
            before = services[0].runs
            maintainer._run_pass()
            return services[0].runs > before

        return runs_at

    return maintain


@pytest.mark.parametrize(
    ("reports", "seconds"),
    [
        ([BLOCKED] * 5, [0, 1, 3, 7, 15, 30]),
        ([errors.LockNotAvailable()] * 2, [0, 1, 3]),
        ([errors.QueryCanceled()] * 2, [0, 1]),
        ([BLOCKED, Report(is_partial=True), BLOCKED], [0, 1, 2, 3]),
    ],
    ids=["blocked", "lock timeout", "too slow", "success in between"],
)
def test_a_setback_is_retried_with_a_backoff(maintain, reports, seconds):
    runs_at = maintain(Recording(interval=HOUR, reports=list(reports)))

    assert list(filter(runs_at, range(seconds[-1] + 3))) == seconds


def test_an_outage_ends_the_pass_and_its_service_goes_last_in_the_next(maintain):
    other = Recording(name="other")
    runs_at = maintain(Recording(reports=[errors.DiskFull()] * 2), other)

    for second, runs in [(0, 0), (1, 1)]:
        with pytest.raises(errors.DiskFull):
            runs_at(second)
        assert other.runs == runs


def test_a_leader_that_was_replaced_stands_by(maintain, connection, monkeypatch):
    monkeypatch.setattr(module, "TERM", HOUR)
    runs_at = maintain(Recording())
    assert runs_at(0)

    connection.execute("UPDATE maintenance_leader SET leader_id = 'other'")

    assert not runs_at(HOUR.total_seconds() / 2)
    assert not runs_at(HOUR.total_seconds() / 2 + 1)


def test_a_locked_election_does_not_stop_maintenance(maintain, session, connection):
    runs_at = maintain(Recording())
    runs_at(0)
    session.connection.execute("SET lock_timeout = '10ms'")

    with connection.transaction():
        connection.execute("SELECT FROM maintenance_leader FOR UPDATE")
        assert runs_at(5)


@pytest.mark.parametrize("report", [Report(is_full=True), Report(is_partial=True)])
def test_a_service_with_work_left_does_not_sleep(maintain, monkeypatch, report):
    monkeypatch.setattr(module, "_MAX_STEPS", 1)
    runs_at = maintain(Recording(name="scheduler", reports=[report]))

    assert list(filter(runs_at, range(3))) == [0, 1]


def test_a_single_run_waits_out_a_grace_period_and_then_repeats_all_services(session, monkeypatch):
    monkeypatch.setattr(module, "_RETRY", 0)
    waiting, other = Recording(reports=[Report(is_waiting=True)] * 2), Recording(name="other")

    Maintainer(session, [waiting, other]).run_once()

    assert (waiting.runs, other.runs) == (4, 2)


def test_a_single_run_stops_waiting_on_request_and_disconnects(session):
    waiting, used = Recording(reports=[Report(is_waiting=True)] * 3), session.connection

    Maintainer(session, [waiting]).run_once(lambda: True)

    assert (waiting.runs, used.closed) == (2, True)


def test_only_steps_with_changes_or_notes_send_a_signal(session, on_signal):
    reports, heard = [Report(touched=[1], is_full=True), Report(notes={"a": 1}, is_full=True)], []
    on_signal(signals.maintenance_ran, lambda report, **_: heard.append(report))
    on_signal(signals.maintenance_ran, lambda **_: 1 / 0)
    maintainer = Maintainer(session, [Recording(reports=list(reports))])

    maintainer.run_once()

    assert (heard, maintainer.progress) == (reports, 3)


def test_a_stopped_leader_ends_its_step_and_resigns(session, on_signal):
    busy, other = Recording(reports=[Report(touched=[1], is_full=True)]), Recording(name="other")
    maintainer, used = Maintainer(session, [busy, other]), session.connection
    on_signal(signals.maintenance_ran, lambda **_: maintainer.stop())

    maintainer.run()

    assert (busy.runs, other.runs, maintainer.progress) == (1, 0, 2)
    assert (maintainer.is_stopping, used.closed) == (True, True)
    assert select("name", "maintenance_leader") == []


def test_the_loop_backs_off_until_a_pass_succeeds(session, monkeypatch, caplog):
    outage, pauses = errors.DiskFull("disk full\nDETAIL: secret row"), []
    service = Recording(reports=[outage] * 4 + [Report(), outage])
    maintainer = Maintainer(session, [service])

    def wait(pause):
        pauses.append(pause)
        if not service.reports:
            maintainer.stop()

    monkeypatch.setattr(maintainer._stopping, "wait", wait)

    maintainer.run()

    assert pauses == [1, 2, 4, 5, 0, 1]
    assert "disk full" in caplog.text
    assert "secret row" not in caplog.text
