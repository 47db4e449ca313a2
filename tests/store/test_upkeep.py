"""Maintenance beside other leaders, workers and queues, which it must tell apart."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, JobWorker
from django_pgjobs.store import schedules
from django_pgjobs.store.history import read_lifetimes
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


def test_each_heartbeat_stores_what_the_worker_reports():
    fixed = {"worker_id": "a", "hostname": "host", "pid": 7, "concurrency": 4, "release": "v1"}
    for number, name in enumerate("ab", 1):
        values = fixed | {"queues": [name], "channel": name, "slots": {name: {"free": 1}}}
        values |= {"running": number, "memory_bytes": 100 * number}

        assert not upkeep.record_worker(connection, **values)
        assert JobWorker.objects.values(*values).get() == values


def test_a_heartbeat_restores_a_drain_but_does_not_overrule_an_operator():
    values = {"worker_id": "a", "hostname": "a", "pid": 1, "queues": ["a"], "concurrency": 1}
    assert upkeep.record_worker(connection, **values, running=0, is_draining=True)

    JobWorker.objects.update(is_draining=False)

    assert not upkeep.record_worker(connection, **values, running=0, is_draining=True)


def test_the_end_of_a_pause_clears_its_details_and_is_audited():
    factories.PausedQueueFactory(paused_until=PAST, paused_by="anna", pause_reason="Deploy")

    assert upkeep.end_pauses(connection) == ["default"]

    details = select("paused_at, paused_until, paused_by, pause_reason", "queue_config")
    assert details == [(None, None, "", "")]
    assert select("act, subject", "admin_audit_log") == [("resume queue", "default")]


def test_a_shutdown_keeps_the_meta_of_a_job_except_for_its_prepaid_limits():
    worker = factories.JobWorkerFactory(is_stopping=True).worker_id
    meta = {"tags": ["a"], "outages": {"database": 2}, "prepaid": ["limit bank"]}
    running_job(worker=worker, lease_expired_by=HOUR, meta=meta)

    calls.reap(connection)

    assert ActiveJob.objects.get().meta == {
        "tags": ["a"],
        "outages": {"database": 2, "shutdown": 1},
    }


@pytest.mark.parametrize(("latest", "losses"), [(PAST, 1), (FUTURE, 0)])
def test_only_a_step_of_this_attempt_excuses_a_further_shutdown(latest, losses):
    worker = factories.JobWorkerFactory(is_stopping=True).worker_id
    job = running_job(worker=worker, lease_expired_by=HOUR, meta={"outages": {"shutdown": 1000}})
    rows.insert("job_cursors", job_id=job.id, fence_token=1, saved_at=PAST)
    rows.add_step(job.id, finished_at=PAST)
    rows.add_step(job.id, "b", position=2, finished_at=latest)

    calls.reap(connection)

    assert ActiveJob.objects.get().losses == losses


def test_failures_and_the_losses_of_other_workers_do_not_excuse_a_loss():
    factories.JobAttemptFactory(job_id=OTHER, worker_id="other", outcome="lost")
    running_job(attempt=2, lease_expired_by=HOUR)

    calls.reap(connection)

    assert ActiveJob.objects.get().attempt == 2


@pytest.mark.parametrize(
    "fields", [{"attempt": 2}, {"attempt": 0, "claims": 5, "losses": 4, "max_attempts": 1}]
)
def test_a_job_that_is_lost_repeatedly_backs_off(fields):
    running_job(attempt=2, lease_expired_by=HOUR)
    ActiveJob.objects.update(**fields)

    calls.reap(connection, has_shards=True, now=FUTURE, backoff_base=HOUR, backoff_cap=9 * HOUR)

    assert FUTURE < ActiveJob.objects.get().scheduled_at <= FUTURE + HOUR


def test_a_later_run_of_the_reaper_does_not_make_old_findings_look_fresh():
    for time in (PAST, FUTURE):
        upkeep.record_reaper_run(connection, at=time)

    assert upkeep.read_reaper_run(connection) == FUTURE
    assert select("read_at", "database_state") == [PAST]


def test_the_period_to_search_spans_all_jobs_even_after_the_clock_was_set_back():
    first = factories.completed_job(created_at=PAST + HOUR, completed_at=PAST)
    last = factories.dead_job(completed_at=PAST + 2 * HOUR)

    period = read_lifetimes(connection, [first.id, last.id])

    assert (period["since"], period["until"]) == (PAST, last.completed_at)
