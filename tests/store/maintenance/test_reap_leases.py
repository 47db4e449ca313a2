"""The statements that recover the jobs of lost workers, or give them more time."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.db import connection
from django.utils.module_loading import import_string

from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.states import JobStatus
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.maintenance import upkeep
from django_pgjobs.store.maintenance.epochs import set_waiting_floor
from django_pgjobs.store.maintenance.upkeep import grant_grace
from tests import factories
from tests.factories import WORKER, running_job
from tests.fixtures.database import wait_until_blocked
from tests.invariants import check_invariants
from tests.store import calls, rows
from tests.store.access import database_access
from tests.store.calls import claim_jobs, complete, end, reap, renew, resolve
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, select

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)


class TestReapLeases:
    """Attempts whose worker is unresponsive."""

    def test_a_lost_attempt_is_recorded_and_its_job_runs_again_at_once(self):
        job = factories.running_job(lease_expired_by=MINUTE)
        now = factories.server_now()

        due = job.scheduled_at

        (reaped,) = reap(connection, now=now)

        job.refresh_from_db()
        row = JobAttempt.objects.get()
        assert (reaped.id, reaped.worker_id, reaped.status) == (job.id, WORKER, "pending")
        assert (reaped.job_name, reaped.queue_name, reaped.attempt) == ("tests.noop", "default", 1)
        assert (job.status, job.attempt, job.scheduled_at) == (JobStatus.PENDING, 1, due)
        assert (row.outcome, row.claim, row.worker_id) == ("lost", 1, WORKER)
        assert row.finished_at == now
        assert import_string(row.error_class).__name__ == "LeaseLost"

    @pytest.mark.parametrize(
        ("fields", "keeps_place"), [({}, True), ({"losses": 1}, False), ({"attempt": 2}, False)]
    )
    def test_only_a_first_loss_without_backoff_keeps_the_place(self, fields, keeps_place):
        lost = factories.running_job(lease_expired_by=MINUTE, scheduled_at=PAST, **fields)
        behind = factories.pending_job(scheduled_at=PAST + HOUR)

        reap(connection)
        stage_jobs(connection, limit=10, now=FUTURE)

        (first,) = claim_jobs(connection, limit=1).jobs
        assert first.id == (lost if keeps_place else behind).id

    def test_a_job_is_claimed_from_a_place_that_the_floors_have_passed(self):
        lost = factories.running_job(lease_expired_by=MINUTE, scheduled_at=PAST)
        set_waiting_floor(connection, floor=int(factories.server_now().timestamp()) * 10**6)
        try:
            reap(connection)
            claimed = claim_jobs(connection).jobs
        finally:
            set_waiting_floor(connection, floor=1)

        assert [job.id for job in claimed] == [lost.id]

    def test_losses_of_jobs_of_one_name_share_a_fingerprint(self):
        for name in ("tests.é", "tests.é", "tests.b"):
            factories.running_job(
                job_name=name, attempt=1, max_attempts=1, lease_expired_by=MINUTE
            )

        reap(connection)

        prints = dict(JobAttempt.objects.values_list("job_name", "fingerprint").distinct())
        assert len(set(prints.values())) == len(prints) == 2
        assert prints == dict(CompletedJob.objects.values_list("job_name", "fingerprint"))
        assert all(re.fullmatch("[0-9a-f]{16}", value) for value in prints.values())

    def test_an_attempt_that_was_lost_alone_counts(self):
        job = factories.running_job(lease_expired_by=MINUTE)
        factories.running_job(worker="worker-b")

        reap(connection)

        job.refresh_from_db()
        assert (job.attempt, job.losses) == (1, 1)

    def test_an_attempt_lost_with_others_is_not_counted(self):
        jobs = [factories.running_job(lease_expired_by=MINUTE, attempt=3) for _ in range(2)]
        later = factories.running_job()

        first = reap(connection)
        ActiveJob.objects.filter(pk=later.pk).update(lease_expires=factories.server_now() - MINUTE)
        second = reap(connection)

        # The last of them was alone by then; the record of the others is there.
        assert [row.status for row in (*first, *second)] == ["failed", "failed", "pending"]
        found = ActiveJob.objects.order_by("id").values_list("attempt", "losses", "claims")
        assert list(found) == [(2, 1, 3), (2, 1, 3), (0, 1, 1)]
        assert JobAttempt.objects.filter(outcome="lost").count() == len(jobs) + 1

    def test_a_job_that_may_run_once_is_not_run_again(self):
        for _ in range(2):
            factories.running_job(lease_expired_by=MINUTE, max_attempts=1)

        assert [row.status for row in reap(connection)] == ["dead", "dead"]

    @pytest.mark.parametrize("attempt", [1, 3])
    def test_a_suspect_that_is_lost_again_is_dead_with_the_reason(self, attempt):
        job = factories.running_job(
            lease_expired_by=MINUTE, losses=2, attempt=attempt, claims=3, max_attempts=25
        )
        other = factories.running_job(lease_expired_by=MINUTE, worker="worker-b")

        rows = {row.id: row.status for row in reap(connection)}

        finished = CompletedJob.objects.get()
        assert finished.status == JobStatus.DEAD
        assert import_string(finished.error_class).__name__ == "PoisonPill"
        assert WORKER in finished.error_message
        assert rows == {job.id: "dead", other.id: "pending"}

    def test_suspects_lost_together_use_an_attempt_and_are_not_poison_pills(self):
        for attempt in (1, 3):
            factories.running_job(lease_expired_by=MINUTE, losses=2, attempt=attempt, claims=5)

        reap(connection)

        assert ActiveJob.objects.values_list("status", "attempt").get() == ("failed", 1)
        assert CompletedJob.objects.get().error_class.endswith(".LeaseLost")

    def test_three_losses_with_other_jobs_leave_a_job_dead(self, connect):
        raw = connect()
        pill, innocent = factories.pending_jobs(2, max_attempts=2)

        for number in range(3):
            claimed = claim_jobs(raw, worker_id=f"worker-{number}", lease=timedelta(0)).jobs
            if number == 2:
                # The innocent job ran in isolation and did no harm.
                assert {job.losses for job in claimed} == {2}
                (other,) = [job for job in claimed if job.id == innocent.id]
                complete(raw, other, worker="worker-2")
            reap(raw)
            stage_jobs(raw, limit=10)

        assert CompletedJob.objects.get(pk=pill.id).status == JobStatus.DEAD
        assert CompletedJob.objects.get(pk=innocent.id).status == JobStatus.COMPLETED
        assert check_invariants(raw) == []

    @pytest.mark.slow
    def test_further_losses_back_off(self):
        now = factories.server_now()
        delays = []
        for _ in range(20):
            job = factories.running_job(attempt=3, max_attempts=9, lease_expired_by=MINUTE)
            reap(connection, now=now)
            job.refresh_from_db()
            delays.append(job.scheduled_at - now)

        assert timedelta(seconds=3) < max(delays) <= timedelta(seconds=6)

    def test_no_backoff_is_too_long_for_an_interval(self):
        factories.running_job(attempt=40, max_attempts=99, lease_expired_by=MINUTE)

        rows = reap(connection, backoff_base=timedelta(days=30), backoff_cap=timedelta(days=60))

        assert [row.status for row in rows] == ["failed"]

    def test_losing_the_last_attempt_leaves_the_job_dead(self):
        job = factories.running_job(attempt=3, max_attempts=3, lease_expired_by=MINUTE)

        assert [row.status for row in reap(connection)] == ["dead"]

        finished = CompletedJob.objects.get()
        assert (finished.id, finished.status) == (job.id, JobStatus.DEAD)
        assert (finished.fence_token, finished.locked_by) == (job.fence_token, WORKER)
        assert WORKER in finished.error_message
        assert JobAttempt.objects.get(claim=3).outcome == "lost"

    @pytest.mark.parametrize("attempt", [1, 3])
    def test_a_job_whose_cancellation_was_requested_is_cancelled(self, attempt):
        factories.running_job(attempt=attempt, cancel_requested=True, lease_expired_by=MINUTE)

        assert [row.status for row in reap(connection)] == ["cancelled"]

        assert CompletedJob.objects.get().status == JobStatus.CANCELLED
        assert not ActiveJob.objects.exists()

    def test_a_reaped_attempt_is_not_mistaken_for_one_that_its_worker_ended(self):
        retried = factories.running_job(lease_expired_by=MINUTE)
        cancelled = factories.running_job(cancel_requested=True, lease_expired_by=MINUTE)
        dead = factories.running_job(attempt=3, lease_expired_by=MINUTE)

        reap(connection)

        assert not any(resolve(connection, job) for job in (retried, cancelled, dead))
        assert set(JobAttempt.objects.filter(outcome="lost").values_list("job_id", flat=True)) == {
            retried.id,
            cancelled.id,
            dead.id,
        }

    def test_a_live_lease_is_left_alone(self):
        factories.running_job(lease_expires_in=MINUTE)

        assert reap(connection) == []
        assert not JobAttempt.objects.exists()

    def test_the_time_can_be_passed_in(self):
        factories.running_job(lease_expires_in=MINUTE)

        assert len(reap(connection, now=factories.server_now() + DAY)) == 1

    def test_no_more_than_the_limit_is_reaped(self):
        for _ in range(3):
            factories.running_job(lease_expired_by=MINUTE)

        assert len(reap(connection, limit=2)) == 2
        assert len(reap(connection, limit=2)) == 1

    def test_a_zombie_worker_can_no_longer_write(self):
        job = factories.running_job(lease_expired_by=MINUTE)
        reap(connection)

        assert complete(connection, job) == []
        assert end(connection, job) == []
        assert not renew(connection, job).is_owned
        assert not CompletedJob.objects.exists()

    def test_a_lease_that_is_being_written_is_skipped(self, connect):
        factories.running_job(lease_expired_by=MINUTE)
        with connect() as other, other.transaction():
            other.execute("UPDATE jobs_active SET lease_expires = now() + interval '1 day'")

            assert reap(connect()) == []
        assert reap(connect()) == []

    def test_a_worker_that_ends_its_attempt_meanwhile_finds_it_lost(self, connect, background):
        job = factories.running_job(lease_expired_by=MINUTE)
        reaper, finisher, observer = connect(), connect(), connect()
        with reaper.transaction():
            reap(reaper)
            completion = background(complete, finisher, job)
            wait_until_blocked(observer, finisher)

        assert completion.result() == []
        assert JobAttempt.objects.get().outcome == "lost"


class TestGrantGrace:
    """After a period in which no worker could renew."""

    def test_short_and_expired_leases_get_more_time(self):
        short = factories.running_job(lease_expires_in=MINUTE)
        expired = factories.running_job(lease_expired_by=MINUTE)
        now = factories.server_now()

        granted = grant_grace(connection, grace=DAY, now=now)

        assert set(granted) == {short.id, expired.id}
        assert set(ActiveJob.objects.values_list("lease_expires", flat=True)) == {now + DAY}

    def test_a_longer_lease_is_left_alone(self):
        job = factories.running_job(lease_expires_in=DAY)

        assert grant_grace(connection, grace=MINUTE) == []
        before, _ = job.lease_expires, job.refresh_from_db()
        assert job.lease_expires == before

    def test_nothing_but_running_jobs_is_touched(self):
        factories.pending_job()
        factories.scheduled_job()

        assert grant_grace(connection, grace=DAY) == []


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
