"""A row that another session has locked delays only its own job.

The lock holder is an open transaction: ``cancel()`` inside ``atomic()``, or SELECT … FOR UPDATE
in psql. In each test it ends only after the others have been served.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from random import Random

import pytest

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.gates.breakers import Breaker
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import ActiveJob, CompletedJob, JobWorker
from django_pgjobs.models import Breaker as BreakerRow
from django_pgjobs.operations import actions
from django_pgjobs.operations.actions.rescheduling import reschedule
from django_pgjobs.states import JobStatus, Outcome
from django_pgjobs.store.claim.claiming import mark_idle, stage_jobs
from django_pgjobs.store.finish.finishing import Success, UnsuccessfulEnding
from django_pgjobs.store.maintenance.epochs import move_epoch, restamp_pending, restamp_running
from django_pgjobs.store.maintenance.upkeep import (
    delete_lost_workers,
    expire_jobs,
    grant_grace,
    reap_leases,
    record_worker,
)
from django_pgjobs.store.operations.administer import cancel_jobs
from django_pgjobs.worker.attempts import Attempt, AttemptsInFlight, build_context
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.finish.heartbeat import Heartbeat
from django_pgjobs.worker.finish.measurements import Measurements
from django_pgjobs.worker.finish.outcome_counter import OutcomeCounter
from tests import factories
from tests.factories import WORKER
from tests.fixtures.workers import wait_until
from tests.invariants import check_invariants
from tests.store.calls import BACKOFF, claim_jobs
from tests.worker.finishing import new_finisher

PAST = timedelta(seconds=-1)
MINUTE = timedelta(minutes=1)


@pytest.fixture
def lock(connect):
    """Return a function that locks the rows of a query for as long as the test runs."""
    holder = connect(autocommit=False)

    def lock(query, *params):
        assert holder.execute(f"{query} FOR UPDATE", params).fetchall()

    lock.end = holder.rollback
    yield lock
    holder.rollback()


def claimed(connection, count):
    """Return attempts that have just been claimed."""
    factories.pending_jobs(count)
    jobs = claim_jobs(connection, limit=count).jobs
    return [Attempt(job, build_context(job, WORKER, threading.Event()), "threads") for job in jobs]


class TestFinisher:
    @pytest.fixture
    def load(self):
        return PoolLoad(10)

    @pytest.fixture
    def finisher(self, session, load):
        in_flight = AttemptsInFlight({"threads": load})
        finisher = new_finisher(in_flight, session)
        finisher.in_flight = in_flight
        yield finisher
        finisher.stop(timeout=60)

    @pytest.mark.slow
    @pytest.mark.parametrize("outcome", [Outcome.COMPLETED, Outcome.FAILED])
    def test_the_other_outcomes_are_written(self, finisher, load, connection, lock, outcome):
        attempts = claimed(connection, 5)
        finisher.in_flight.add(attempts)
        locked = attempts[2].job.id
        lock("SELECT id FROM jobs_active WHERE id = %s", locked)

        for attempt in attempts:
            finisher.submit(attempt, outcome_of(attempt, outcome))
        finisher.start()
        wait_until(lambda: load.in_flight == 0, "the pool has its places back")

        running = ActiveJob.objects.filter(status=JobStatus.RUNNING)
        assert [job.id for job in running] == [locked]
        # Its lease is renewed for as long as it waits.
        assert [attempt.job.id for attempt in finisher.in_flight.all()] == [locked]
        lock.end()
        wait_until(lambda: not finisher.in_flight.all(), "the last one is written")
        assert not running.all().exists()
        assert load.in_flight == 0
        assert check_invariants(connection) == []

    @pytest.mark.slow
    def test_later_outcomes_are_written_meanwhile(self, finisher, connection, lock):
        first, later = claimed(connection, 2)
        finisher.in_flight.add([first, later])
        lock("SELECT id FROM jobs_active WHERE id = %s", first.job.id)
        finisher.start()

        finisher.submit(first, Success(*first.key, None))
        finisher.submit(later, Success(*later.key, None))

        wait_until(lambda: CompletedJob.objects.filter(pk=later.job.id).exists(), "it is written")
        assert not CompletedJob.objects.filter(pk=first.job.id).exists()
        lock.end()

    @pytest.mark.slow
    def test_a_cancellation_counts_that_commits_after_the_end(self, finisher, connect):
        (attempt,) = claimed(connect(), 1)
        finisher.in_flight.add([attempt])
        operator = connect(autocommit=False)
        cancel_jobs(operator, [attempt.job.id], reason="enough")
        finisher.submit(attempt, Success(*attempt.key, None))
        finisher.start()
        wait_until(lambda: finisher._locked, "it is set aside")

        operator.commit()
        wait_until(CompletedJob.objects.exists, "it is written")

        assert CompletedJob.objects.get().status == JobStatus.CANCELLED


def outcome_of(attempt, outcome):
    if outcome == Outcome.COMPLETED:
        return Success(*attempt.key, None)
    return UnsuccessfulEnding(
        id=attempt.job.id,
        fence_token=attempt.job.fence_token,
        outcome=outcome,
        error_class="ValueError",
        error_message="no",
        fingerprint="f",
    )


class TestHeartbeat:
    @pytest.fixture
    def heartbeat(self, session):
        return Heartbeat(
            session=session,
            worker_id=WORKER,
            in_flight=AttemptsInFlight({"threads": PoolLoad(10)}),
            lease=timedelta(minutes=5),
            interval=MINUTE,
            check_interval=MINUTE,
            queues=lambda: ["default"],
            concurrency=10,
            slots=lambda queue: {},
            channel=None,
            release="b41f9c2",
            measurements=Measurements(),
            on_drain=lambda is_draining: None,
            on_lost_or_cancelled=lambda attempt: None,
            on_isolation=lambda: None,
            random=Random(1),
        )

    def test_the_other_leases_are_renewed(self, heartbeat, connection, lock):
        heartbeat.beat()
        attempts = claimed(connection, 2)
        heartbeat._in_flight.add(attempts)
        connection.execute("UPDATE jobs_active SET lease_expires = now() + interval '1 s'")
        lock("SELECT id FROM jobs_active WHERE id = %s", attempts[0].job.id)
        lock("SELECT worker_id FROM job_workers")

        heartbeat.beat()

        renewed = ActiveJob.objects.filter(lease_expires__gt=factories.server_now() + MINUTE)
        assert [job.id for job in renewed] == [attempts[1].job.id]
        assert not any(attempt.is_lost for attempt in attempts)


@dataclass(frozen=True)
class Service:
    """A statement that works through many rows.

    Attributes:
        make: makes a row that it changes.
        run: executes it.
        is_served: whether it has changed a row.
    """

    make: Callable
    run: Callable
    is_served: Callable

    def __call__(self):
        return self


def expired_lease():
    return factories.running_job(lease_expired_by=MINUTE)


def is_not_running(job):
    return not ActiveJob.objects.filter(pk=job.pk, status=JobStatus.RUNNING).exists()


def has_new_epoch(job):
    return ActiveJob.objects.get(pk=job.pk).epoch > job.epoch


def move_running_epoch(connection):
    connection.execute("SELECT nextval('jobs_running_epoch')")


SERVICES = {
    "stage": Service(
        lambda: factories.scheduled_job(due_in=PAST),
        lambda connection: stage_jobs(connection, limit=10),
        lambda job: ActiveJob.objects.get(pk=job.pk).status == JobStatus.PENDING,
    ),
    "expire": Service(
        lambda: factories.pending_job(expires_at=factories.server_now() + PAST),
        lambda connection: expire_jobs(connection, limit=10),
        lambda job: CompletedJob.objects.filter(pk=job.pk).exists(),
    ),
    "reap": Service(
        expired_lease,
        lambda connection: reap_leases(connection, limit=10, **BACKOFF),
        is_not_running,
    ),
    "grace": Service(
        expired_lease,
        lambda connection: grant_grace(connection, grace=MINUTE),
        lambda job: ActiveJob.objects.get(pk=job.pk).lease_expires > factories.server_now(),
    ),
    "restamp pending": Service(
        factories.pending_job,
        lambda connection: (move_epoch(connection), restamp_pending(connection, limit=10)),
        has_new_epoch,
    ),
    "restamp running": Service(
        factories.running_job,
        lambda connection: (move_running_epoch(connection), restamp_running(connection, limit=10)),
        has_new_epoch,
    ),
    "claim": Service(factories.pending_job, claim_jobs, lambda job: not is_not_running(job)),
    "cancel": Service(
        factories.pending_job,
        lambda connection: actions.cancel(None, ActiveJob.objects.values_list("pk", flat=True)),
        lambda job: CompletedJob.objects.filter(pk=job.pk).exists(),
    ),
    "reschedule": Service(
        factories.pending_job,
        lambda connection: reschedule(
            None, ActiveJob.objects.values_list("pk", flat=True), delay=MINUTE
        ),
        lambda job: ActiveJob.objects.get(pk=job.pk).status == JobStatus.SCHEDULED,
    ),
}


@pytest.mark.parametrize("service", SERVICES.values(), ids=SERVICES)
def test_the_other_jobs_are_served(session, lock, service):
    locked, free = service.make(), service.make()
    lock("SELECT id FROM jobs_active WHERE id = %s", locked.pk)

    service.run(session.connection)

    assert service.is_served(free)
    assert not service.is_served(locked)


class TestRedrive:
    def test_the_other_jobs_are_redriven(self, tables, lock):
        locked, free = factories.dead_job(), factories.dead_job()
        lock("SELECT id FROM jobs_completed WHERE id = %s", locked.id)

        done = actions.redrive(None, [locked.id, free.id])

        assert (done.redriven, done.skipped) == ([free.id], [locked.id])

    @pytest.mark.slow
    def test_a_key_that_is_just_being_enqueued_holds_up_its_job_only(self, connect):
        jobs = [factories.dead_job(idempotency_key=key) for key in ("taken", "free")]
        holder = connect(autocommit=False)
        holder.execute(
            "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name, payload, "
            "idempotency_key) VALUES (1, now(), now(), 'pending', 'tests.noop', '{}', 'taken')"
        )

        done = actions.redrive(None, [job.id for job in jobs])

        assert (done.redriven, done.skipped) == ([jobs[1].id], [jobs[0].id])
        holder.rollback()
        assert actions.redrive(None, [jobs[0].id]).redriven == [jobs[0].id]


class TestPresence:
    @pytest.fixture(autouse=True)
    def workers(self, session, lock):
        for name in ("locked", "free"):
            record_worker(
                session.connection,
                worker_id=name,
                hostname="h",
                pid=1,
                queues=["default"],
                concurrency=1,
                running=0,
                channel=None,
            )
        lock("SELECT worker_id FROM job_workers WHERE worker_id = 'locked'")

    def test_the_other_lost_workers_are_deleted(self, session):
        assert delete_lost_workers(session.connection, lost_after=-MINUTE) == ["free"]

    def test_a_worker_that_cannot_be_marked_idle_keeps_running(self, session):
        queues = frozenset({"default"})

        assert not mark_idle(session.connection, worker_id="locked", queues=queues)
        assert mark_idle(session.connection, worker_id="free", queues=queues)
        assert JobWorker.objects.get(worker_id="free").idle_queues == ["default"]


def pay():
    """Do nothing."""


class TestBreakers:
    def test_a_worker_claims_while_a_breaker_is_locked(self, session, lock):
        factories.BreakerFactory(name="bank", job_names=["old"])
        lock("SELECT name FROM breakers")
        registry = Registry()
        breaker = Breaker(name="bank", failure_ratio=0.5)
        registry.add(JobDefinition(name="pay", function=pay, breaker=breaker))

        OutcomeCounter(registry, WORKER).exchange_if_due(session.connection)

        assert BreakerRow.objects.get().job_names == ["old"]


class TestMaintenance:
    @pytest.mark.slow
    def test_every_service_runs_whatever_is_locked(self, session, connection, lock):
        """One turn of it, with a row of each kind locked, the leader's among them."""
        for name in ("locked", "free"):
            factories.BreakerFactory(name=name, state="open", retry_at=factories.server_now())
            factories.CronScheduleFactory(name=name, next_run_at=factories.server_now() + PAST)
            factories.scheduled_job(due_in=PAST, queue_name=name)
        connection.execute("INSERT INTO maintenance_leader VALUES ('maintenance', 'x', now())")
        for table, column in {
            "breakers": "name",
            "cron_schedules": "name",
            "jobs_active": "queue_name",
        }.items():
            lock(f"SELECT * FROM {table} WHERE {column} = 'locked'")
        lock("SELECT * FROM maintenance_leader")
        maintainer = Maintainer.from_settings(PgJobsSettings(), Registry())

        maintainer._run_pass()

        assert BreakerRow.objects.get(name="free").state == "half_open"
        assert BreakerRow.objects.get(name="locked").state == "open"
        assert ActiveJob.objects.get(queue_name="free").status == JobStatus.PENDING
        maintainer._resign()
