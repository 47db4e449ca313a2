"""Maintenance beside other leaders, workers and queues, which it must tell apart."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.store import schedules
from django_pgjobs.store.maintenance import upkeep
from tests import factories
from tests.factories import running_job
from tests.store import calls, rows
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, select

pytestmark = pytest.mark.django_db


def test_a_leader_is_replaced_after_the_clock_was_set_back():
    rows.insert("maintenance_leader", name="a", leader_id="dead", expires_at=FUTURE)

    assert upkeep.take_leadership(connection, name="a", leader_id="new", term=HOUR)


def test_a_leader_resigns_only_the_given_lease():
    for name in "ab":
        upkeep.take_leadership(connection, name=name, leader_id="leader", term=HOUR)

    upkeep.resign_leadership(connection, name="a", leader_id="leader")

    assert select("name", "maintenance_leader") == ["b"]


def test_the_end_of_a_pause_resumes_no_other_queue():
    factories.PausedQueueFactory(queue_name="a", paused_until=PAST)
    factories.PausedQueueFactory(queue_name="b")

    upkeep.end_pauses(connection)

    assert select("queue_name", "queue_config", "paused") == ["b"]


def test_a_lost_job_is_judged_by_its_own_worker():
    stopped, crashed = (factories.JobWorkerFactory(release=name).worker_id for name in "ab")
    excused, lost = (running_job(worker=one, lease_expired_by=HOUR) for one in (stopped, crashed))
    upkeep.mark_stopping(connection, worker_id=stopped)

    calls.reap(connection)

    assert select("id, attempt, losses", "jobs_active") == [(excused.id, 0, 0), (lost.id, 1, 1)]
    assert select("job_id, release", "job_attempts") == [(excused.id, "a"), (lost.id, "b")]


def test_another_jobs_progress_excuses_no_further_shutdown():
    worker = factories.JobWorkerFactory(is_stopping=True).worker_id
    running_job(worker=worker, lease_expired_by=HOUR, meta={"outages": {"shutdown": 1000}})
    rows.insert("job_cursors", job_id=OTHER, fence_token=1, saved_at=FUTURE)
    rows.add_step(OTHER, finished_at=FUTURE)

    calls.reap(connection)

    assert ActiveJob.objects.get().losses == 1


def test_only_the_leases_that_end_by_a_time_are_expiring():
    jobs = [running_job(lease_expires=time) for time in (PAST, FUTURE)]

    assert upkeep.list_expiring_leases(connection, by=PAST) == [jobs[0].id]


def test_a_cancelled_suspect_is_not_called_a_poison_pill():
    running_job(lease_expired_by=HOUR, losses=3, cancel_requested=True)

    calls.reap(connection)

    ended = select("status, error_class", "jobs_completed")
    assert ended == [("cancelled", "django_pgjobs.exceptions.LeaseLost")]


def test_schedules_that_fire_at_the_same_time_keep_their_own_options():
    firings = [
        calls.firing(factories.CronScheduleFactory(job_name=name), PAST, queue=name)
        for name in "ab"
    ]

    schedules.fire_slots(connection, firings)

    assert select("job_name, queue_name", "jobs_active") == [("a", "a"), ("b", "b")]


def test_a_leader_extends_its_own_term():
    rows.insert("maintenance_leader", name="a", leader_id="leader", expires_at=PAST)

    upkeep.take_leadership(connection, name="a", leader_id="leader", term=HOUR)

    assert select("name", "maintenance_leader", "expires_at >= now() + '1 hour'") == ["a"]


def test_a_suspect_that_is_killed_during_a_shutdown_is_no_poison_pill():
    worker = factories.JobWorkerFactory(is_stopping=True).worker_id
    running_job(worker=worker, lease_expired_by=HOUR, losses=3)

    assert [attempt.status for attempt in calls.reap(connection)] == ["failed"]


def test_a_lost_probe_must_wait_for_its_breaker_again():
    running_job(lease_expired_by=HOUR, is_probe=True)

    calls.reap(connection)

    assert not ActiveJob.objects.get().is_probe


def test_the_lost_attempt_of_a_superseded_job_is_not_counted():
    running_job(lease_expired_by=HOUR, meta={"former_key": "k"})

    calls.reap(connection)

    assert select("status, attempt", "jobs_active") == [("blocked", 0)]


def test_a_lost_job_keeps_the_reason_for_its_cancellation():
    running_job(lease_expired_by=HOUR, cancel_requested=True, cancel_reason="Obsolete.")

    calls.reap(connection)

    assert select("error_class, error_message", "jobs_completed") == [(None, "Obsolete.")]


def test_a_run_of_the_reaper_keeps_the_findings_of_the_inspector():
    rows.insert("database_state", id=1, read_at=PAST, facts='{"has_tenants": true}')

    upkeep.record_reaper_run(connection, at=PAST)

    assert select("facts ->> 'has_tenants'", "database_state") == ["true"]


def test_only_a_stopping_worker_stays_listed_until_its_jobs_are_recovered():
    stopping, crashed = (
        factories.JobWorkerFactory(heartbeat_at=PAST, is_stopping=one).worker_id
        for one in (True, False)
    )
    for worker in (stopping, crashed):
        running_job(worker=worker)

    assert upkeep.delete_lost_workers(connection, lost_after=HOUR) == [crashed]
