"""The maintainer: loop, leader election, errors."""

from __future__ import annotations

import threading
from datetime import timedelta
from random import Random

import psycopg
import pytest

from django_pgjobs import signals
from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.maintenance.service import Report
from django_pgjobs.store.connections.sessions import Session
from tests import factories
from tests.maintenance.services import Recording

pytestmark = pytest.mark.quick


@pytest.fixture
def start(tables):
    """Return a function that runs a maintainer in a thread, and stops it at the end."""
    running = []

    def start(*services):
        maintainer = Maintainer(Session("default", "test"), services, random=Random(1))
        thread = threading.Thread(target=maintainer.run)
        thread.start()
        running.append((maintainer, thread))
        return maintainer, thread

    yield start
    for maintainer, thread in running:
        maintainer.stop()
        thread.join(20)
        assert not thread.is_alive()


def wait_for_runs(service, count):
    for _ in range(count):
        assert service.has_run.acquire(timeout=20)


def test_once_runs_every_service_until_it_has_nothing_more_to_do(tables):
    full = Recording(reports=[Report(is_full=True), Report(is_full=True)])
    other = Recording(name="other")

    Maintainer(Session("default", "test"), [full, other]).run_once()

    assert (full.runs, other.runs) == (3, 1)


def test_once_continues_after_a_service_fails(tables):
    error = psycopg.errors.UndefinedTable("no such table")
    broken = Recording(name="broken", reports=[error])
    other = Recording(name="other")

    failed = Maintainer(Session("default", "test"), [broken, other]).run_once()

    assert (failed, other.runs) == ({"broken": error}, 1)


@pytest.mark.slow
def test_the_default_services_run_once_on_an_empty_database(tables, connection):
    Maintainer.from_settings(PgJobsSettings(), Registry()).run_once()

    count = connection.execute(
        "SELECT count(*) FROM pg_inherits WHERE inhparent = 'jobs_completed'::regclass"
    ).fetchone()
    assert count == (9,)


def test_a_service_that_fails_is_run_again_and_stops_no_other(start, caplog):
    failing = Recording(name="failing", reports=[RuntimeError("bad luck")])
    other = Recording(name="other")

    start(failing, other)
    wait_for_runs(failing, 2)
    wait_for_runs(other, 2)

    (record,) = [record for record in caplog.records if record.exc_info]
    assert (record.args, record.exc_info[0]) == (("failing",), RuntimeError)


@pytest.mark.slow
def test_an_outage_ends_the_pass_and_not_the_loop(start, caplog):
    service = Recording(reports=[psycopg.OperationalError("server closed the connection")])

    start(service)
    wait_for_runs(service, 2)

    assert "server closed the connection" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(
    "setback",
    [psycopg.errors.AdminShutdown(), psycopg.errors.LockNotAvailable(), Report(is_blocked=True)],
)
def test_a_setback_does_not_postpone_a_service_for_its_interval(start, setback):
    service = Recording(interval=timedelta(hours=1), reports=[setback])

    start(service)

    wait_for_runs(service, 2)


@pytest.mark.slow
def test_an_outage_that_hits_one_service_does_not_starve_the_next(start):
    other = Recording(name="other")

    start(Recording(reports=[psycopg.errors.DiskFull()] * 100), other)

    wait_for_runs(other, 1)


def test_only_the_leader_runs_the_services(start, connection):
    one, other = Recording(), Recording()
    leader, thread = start(one)
    wait_for_runs(one, 1)
    start(other)
    wait_for_runs(one, 20)

    assert other.runs == 0
    leader.stop()
    thread.join(20)
    wait_for_runs(other, 1)


def test_a_leader_whose_term_has_expired_is_replaced(start, connection):
    connection.execute(
        "INSERT INTO maintenance_leader VALUES ('maintenance', 'dead', now() - interval '1 s')"
    )
    service = Recording()

    start(service)

    wait_for_runs(service, 1)
    (leader,) = connection.execute("SELECT leader_id FROM maintenance_leader").fetchone()
    assert leader != "dead"


@pytest.mark.slow
def test_every_service_reports_what_it_did_with_a_signal(tables, connection):
    heard = []

    def receiver(service, report, **kwargs):
        heard.append((service, len(report.touched), report.notes))

    factories.pending_job(expires_at=factories.server_now() - timedelta(seconds=1))
    factories.scheduled_job(due_in=timedelta(seconds=-1))
    factories.running_job(epoch=77)
    factories.CronScheduleFactory(active_since=factories.server_now() - timedelta(minutes=2))
    factories.running_job(lease_expired_by=timedelta(seconds=1))
    # Longer than the server has been up, so that the reaper grants grace.
    settings = PgJobsSettings(lease_duration=timedelta(days=3650))
    signals.maintenance_ran.connect(receiver)
    try:
        Maintainer.from_settings(settings, Registry()).run_once()
    finally:
        signals.maintenance_ran.disconnect(receiver)

    assert heard == [
        ("partitioner", 16, None),
        ("reaper", 0, {"grace": 2}),
        ("stager", 0, {"staged": 1}),
        ("schedule watch", 1, None),
        ("scheduler", 1, None),
        ("expirer", 1, None),
        ("epochs", 1, None),
    ]


def test_a_reaped_attempt_is_reported_with_a_signal(tables, connection):
    heard = []

    def receiver(service, report, **kwargs):
        heard.append((service, report.touched))

    reaper = Reaper(
        lease=timedelta(minutes=5),
        interval=timedelta(0),
        backoff_base=timedelta(seconds=1),
        backoff_cap=timedelta(seconds=1),
    )
    maintainer = Maintainer(Session("default", "test"), [reaper])
    maintainer.run_once()
    job = factories.running_job(lease_expired_by=timedelta(seconds=1))
    signals.maintenance_ran.connect(receiver)
    try:
        maintainer.run_once()
    finally:
        signals.maintenance_ran.disconnect(receiver)

    assert heard == [("reaper", [job.id])]
