"""When the maintainer runs a service: one pass of its loop at a time, on a clock of the test."""

from __future__ import annotations

from random import Random

import pytest
from psycopg import errors

from django_pgjobs.maintenance import maintainer as module
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.service import Report
from tests.maintenance.test_maintainer import Recording
from tests.store.rows import HOUR

BLOCKED = Report(is_blocked=True)


@pytest.fixture
def maintain(session, monkeypatch):
    """Return a function that takes services, and returns one for a pass at a given second."""

    def maintain(*services):
        maintainer = Maintainer(session, services, random=Random(1))

        def runs_at(second):
            monkeypatch.setattr(module, "monotonic", lambda: second)
            before = services[0].runs
            maintainer._turn()
            return services[0].runs > before

        return runs_at

    return maintain


@pytest.mark.parametrize(
    ("reports", "seconds"),
    [
        ([BLOCKED] * 2, [0, 1, 3]),
        ([errors.LockNotAvailable()] * 2, [0, 1, 3]),
        ([errors.QueryCanceled()] * 2, [0, 1]),
        ([BLOCKED, Report(is_partial=True), BLOCKED], [0, 1, 2, 3]),
    ],
    ids=["blocked", "lock timeout", "too slow", "success in between"],
)
def test_a_setback_is_retried_with_a_backoff(maintain, reports, seconds):
    runs_at = maintain(Recording(interval=HOUR, reports=list(reports)))

    assert list(filter(runs_at, range(5))) == seconds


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


def test_a_locked_election_does_not_stop_maintenance(maintain, session, connection):
    runs_at = maintain(Recording())
    runs_at(0)
    session.connection.execute("SET lock_timeout = '10ms'")

    with connection.transaction():
        connection.execute("SELECT FROM maintenance_leader FOR UPDATE")
        assert runs_at(5)


def test_a_service_with_work_left_does_not_sleep(maintain, monkeypatch):
    monkeypatch.setattr(module, "_MAX_STEPS", 1)
    runs_at = maintain(Recording(name="scheduler", reports=[Report(is_full=True)]))

    assert list(filter(runs_at, range(3))) == [0, 1]


def test_a_single_run_waits_out_a_grace_period_and_then_repeats_all_services(session, monkeypatch):
    monkeypatch.setattr(module, "_RETRY", 0)
    waiting, other = Recording(reports=[Report(is_waiting=True)] * 2), Recording(name="other")

    Maintainer(session, [waiting, other]).run_once()

    assert (waiting.runs, other.runs) == (4, 2)
