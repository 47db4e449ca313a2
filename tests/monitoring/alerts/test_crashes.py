"""Workers that keep crashing send an alert. One crash, a deploy and a poison pill don't."""

from __future__ import annotations

import logging
from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.models import ActiveJob, JobAttempt, JobWorker
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.operations import mute_error
from django_pgjobs.states import KILLED_WHILE_STOPPING
from tests import factories
from tests.monitoring.alerts.watching import alerts_within, received
from tests.monitoring.backlogs import SECOND, ago, crashed, problems_of, set_up_site

__all__ = ["received"]

MINUTE = timedelta(minutes=1)
KIND = "crashing_workers"


@pytest.fixture
def site(connection, settings):
    # Missing partitions would be another problem.
    settings.PGJOBS = {"MAINTENANCE_DDL": False}
    set_up_site(connection)
    return connection


def crashes_of(site):
    return [one for one in problems_of(site) if one.kind == KIND]


def crash_twice(**fields):
    return [crashed("a:2:x", recovered=2 * MINUTE, **fields), crashed("a:3:x", **fields)]


def kill(name, *, started, seen, **fields):
    """Add a worker whose job is still running. The times are in seconds before now."""
    seen_at = ago(seen * SECOND)
    factories.JobWorkerFactory(
        worker_id=name, started_at=ago(started * SECOND), heartbeat_at=seen_at, **fields
    )
    factories.running_job(worker=name, job_name="shop.resize", locked_at=seen_at)


def reap(site):
    ActiveJob.objects.filter(status="running").update(lease_expires=ago(SECOND))
    no_delay = timedelta(0)
    reaper = Reaper(lease=MINUTE, interval=MINUTE, backoff_base=no_delay, backoff_cap=no_delay)
    # The first run only grants a grace period.
    reaper.run_once(site, batch_size=10)
    ActiveJob.objects.filter(status="running").update(lease_expires=ago(SECOND))
    reaper.run_once(site, batch_size=10)


@pytest.mark.quick
def test_two_crashes_name_the_jobs_and_the_remedy_although_the_jobs_have_finished(site):
    crash_twice()
    crashed("a:3:x", name="shop.welcome")

    assert alerts_within(80, site) == []
    (alert,) = alerts_within(600, site)
    assert (alert.kind, alert.is_error) == (KIND, False)
    assert "shop.resize, shop.welcome" in alert.text
    assert alert.detail.index("memory") < alert.detail.index("concurrency")


def test_a_job_that_ran_alone_is_not_blamed_on_concurrency(site):
    crash_twice()

    (alert,) = alerts_within(600, site)

    assert "only one job" in alert.detail
    assert "give the worker more memory" in alert.detail
    assert "concurrency" not in alert.detail


@pytest.mark.parametrize("other", [{}, {"name": "shop.muted", "fingerprint": "0123456789abcdef"}])
def test_a_second_job_in_one_of_the_workers_points_to_concurrency(site, other):
    crash_twice()
    crashed("a:3:x", **other)
    if other:
        mute_error(other["fingerprint"])

    (problem,) = crashes_of(site)

    assert "concurrency" in problem.detail
    assert "only one job" not in problem.detail


@pytest.mark.parametrize(
    ("module", "is_ours"), [("django_pgjobs.exceptions", True), ("shop", False)]
)
def test_the_alert_about_a_poison_pill_explains_it(site, module, is_ours):
    factories.dead_job(fingerprint="f1", error_class=f"{module}.PoisonPill")

    (alert,) = alerts_within(600, site)

    assert "PoisonPill" in alert.text
    assert ("crashed three times" in alert.detail, "memory" in alert.detail) == (is_ours, is_ours)


def test_the_reapers_own_records_count_and_are_logged_as_warnings(site, caplog):
    for worker in ("a:2:x", "a:3:x"):
        JobAttempt.objects.update(finished_at=ago(MINUTE))
        assert crashes_of(site) == []
        factories.running_job(worker=worker, job_name="shop.resize")
        reap(site)

    assert len(crashes_of(site)) == 1
    warnings = [one.getMessage() for one in caplog.records if one.levelno == logging.WARNING]
    assert ["shop.resize" in one and "a:3:x" in one for one in warnings] == [False, True]


def test_a_process_that_only_lives_for_one_check_reports_a_fast_loop(site, received):
    for number, started in enumerate([80, 65, 50]):
        kill(f"a:{number}:x", started=started, seen=started - 1)

    watcher = Watcher(get_settings())
    watcher.step()
    watcher.resign()

    assert [one.kind for one in received] == [KIND]


def test_a_crash_counts_for_an_hour(site):
    first, _second = crash_twice()

    for minutes, problems in ((59, 1), (61, 0)):
        JobAttempt.objects.filter(job_id=first.job_id).update(finished_at=ago(minutes * MINUTE))
        assert len(crashes_of(site)) == problems


def test_the_workers_of_a_host_that_went_down_are_one_crash(site):
    for number, seen in enumerate([45, 38, 31]):
        kill(f"b:{number}:x", started=600 - number, seen=seen)
    assert crashes_of(site) == []

    reap(site)
    JobAttempt.objects.filter(worker_id="b:0:x").update(finished_at=ago(20 * SECOND))
    assert crashes_of(site) == []


def test_busy_workers_that_no_other_has_replaced_have_not_crashed(site):
    kill("b:1:x", started=80, seen=79, queues=["video"])
    kill("b:2:x", started=50, seen=49, queues=["audio"])

    assert crashes_of(site) == []


def test_workers_that_were_killed_while_stopping_have_not_crashed(site):
    crash_twice(fingerprint=f"{KILLED_WHILE_STOPPING}a1b2c3")
    kill("b:1:x", started=80, seen=79, is_stopping=True)
    kill("b:2:x", started=50, seen=49, is_stopping=True)

    assert crashes_of(site) == []


@pytest.mark.parametrize(("release", "problems"), [("1.0", 0), ("2.0", 1)])
def test_only_crashes_of_the_newest_release_count(site, release, problems):
    crash_twice(release=release)
    factories.JobWorkerFactory(release="of other code", queues=["reports"])

    assert len(crashes_of(site)) == problems


def test_a_worker_that_lets_a_lease_expire_has_not_crashed(site):
    crashed("a:2:x", recovered=2 * MINUTE)
    crashed(JobWorker.objects.get().worker_id)

    assert crashes_of(site) == []


def test_a_poison_pill_explains_the_crashes_that_it_was_in(site):
    crash_twice()
    pill = crashed("a:2:x", recovered=2 * MINUTE)
    for claim, fields in enumerate(
        [
            {"worker_id": "a:3:x", "finished_at": ago(SECOND), "fingerprint": pill.fingerprint},
            {"error_class": "django_pgjobs.exceptions.PoisonPill"},
        ],
        start=2,
    ):
        assert len(crashes_of(site)) == 1
        values = {"job_name": pill.job_name, "error_class": pill.error_class} | fields
        factories.JobAttemptFactory(job_id=pill.job_id, claim=claim, outcome="lost", **values)

    assert crashes_of(site) == []


def test_muting_the_error_hides_the_problem(site):
    crash_twice(fingerprint="0123456789abcdef")

    mute_error("0123456789abcdef")

    assert crashes_of(site) == []
