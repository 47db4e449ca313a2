"""Pairs of transactions that want each other's locks. See docs/internals/architecture.md.

Either the one that waits holds nothing that comes later in the order, or it gives up.
"""

from __future__ import annotations

from contextlib import closing
from threading import Event

import pytest
from django.db import connection as django_connection
from django.db import transaction
from psycopg.errors import LockNotAvailable

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import JobStatus
from django_pgjobs.store.finish.finishing import (
    Success,
    complete_jobs,
    mark_own_errors,
)
from django_pgjobs.store.operations.erasure import purge_jobs
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.factories import WORKER
from tests.fixtures.database import TIMEOUT, wait_until_blocked
from tests.fixtures.workers import wait_until
from tests.producer.races import WAITERS, start
from tests.store import calls

LOCK_JOB = "SELECT FROM jobs_active WHERE id = %s FOR UPDATE"
LOCK_BATCH = "SELECT FROM job_batches WHERE id = %s FOR NO KEY UPDATE"
TAKE_KEY = "SELECT pgjobs_enqueue(%s, idempotency_key => %s)"


@pytest.fixture
def other(connect):
    """Return a connection that PostgreSQL doesn't abort in a deadlock, because it checks late."""
    return connect(options=f"-c deadlock_timeout={TIMEOUT}s")


def wait_for_conflict(observer, holder, call):
    """Return once ``call`` waits for ``holder``, or has already given up."""
    pid = holder.info.backend_pid
    wait_until(lambda: call.done() or observer.execute(WAITERS, [pid]).fetchall(), "it waits")


def in_thread(function, *arguments):
    with closing(django_connection):
        return function(*arguments)


def succeed(connection, job):
    success = Success(job.id, job.fence_token, None, overrides_cancellation=True)
    return complete_jobs(connection, [success], worker_id=WORKER)


class TestInOrder:
    def test_a_purge_holds_no_higher_batch_while_it_waits(self, connect, other, background):
        purger = connect()
        lower = enqueue_batch([noop.prepare()])
        higher = enqueue_batch([noop.prepare()])
        ids = list(ActiveJob.objects.order_by("-id").values_list("id", flat=True))

        with other.transaction():
            other.execute(LOCK_BATCH, [lower.id])
            purge = background(purge_jobs, purger, ids)
            wait_until_blocked(connect(), purger)
            other.execute(f"{LOCK_BATCH} NOWAIT", [higher.id])

        assert {job.id for job in purge.result(TIMEOUT)} == set(ids)

    def test_a_success_holds_no_higher_follower_while_it_waits(self, connect, other, background):
        finisher = connect()
        parent = noop.enqueue()
        lower = noop.using(after=[parent]).enqueue()
        higher = noop.using(after=[parent]).enqueue()
        job = start(finisher)
        parent.cancel()

        with other.transaction():
            other.execute(LOCK_JOB, [lower.id])
            outcome = background(succeed, finisher, job)
            wait_until_blocked(connect(), finisher)
            other.execute(f"{LOCK_JOB} NOWAIT", [higher.id])

        (ended,) = outcome.result(TIMEOUT)
        assert set(ended.cancelled_ids) == {lower.id, higher.id}

    def test_a_handler_that_cancels_itself_waits_for_its_next_run_first(
        self, connection, other, background, declare
    ):
        has_replaced = Event()
        is_locked = Event()

        def handler():
            poll.using(unique_key="poll", replace=True, delay=3600).enqueue()
            has_replaced.set()
            assert is_locked.wait(TIMEOUT)
            first.cancel()

        poll = declare(handler)
        first = poll.using(unique_key="poll").enqueue()
        run = background(in_thread, run_jobs)
        assert has_replaced.wait(TIMEOUT)
        next_run = ActiveJob.objects.exclude(pk=first.id).get()

        with other.transaction():
            other.execute(LOCK_JOB, [next_run.id])
            is_locked.set()
            wait_for_conflict(connection, other, run)
            assert not run.done()
            other.execute(f"{LOCK_JOB} NOWAIT", [first.id])

        run.result(TIMEOUT)
        assert ActiveJob.objects.get() == next_run

    def test_an_own_error_is_marked_despite_a_brief_lock(self, connect, other, background):
        worker = connect()
        lower = factories.running_job()
        higher = factories.running_job()
        marks = {(job.id, job.fence_token): True for job in (higher, lower)}
        ActiveJob.objects.update(meta={})

        with other.transaction():
            other.execute(LOCK_JOB, [lower.id])
            outcomes = background(lambda: mark_own_errors(worker, marks, worker_id=WORKER))
            wait_until_blocked(connect(), worker)
            other.execute(f"{LOCK_JOB} NOWAIT", [higher.id])

        outcomes.result(TIMEOUT)
        assert set(ActiveJob.objects.filter(meta__own_error=True)) == {lower, higher}


class TestOutOfOrder:
    def test_a_worker_gives_up_before_the_server_looks_for_a_deadlock(self, session):
        query = """
            SELECT current_setting('lock_timeout')::interval
                BETWEEN '1ms' AND current_setting('deadlock_timeout')::interval / 2
        """
        assert session.connection.execute(query).fetchone() == (True,)

    def test_outcomes_give_way_to_a_transaction_that_has_a_higher_job(
        self, session, connection, other, background
    ):
        lower = factories.running_job()
        higher = factories.running_job()

        with other.transaction():
            other.execute(LOCK_JOB, [higher.id])
            outcomes = background(calls.complete, session.connection, lower, higher)
            wait_for_conflict(connection, other, outcomes)
            other.execute(LOCK_JOB, [lower.id])

        assert isinstance(outcomes.exception(TIMEOUT), LockNotAvailable)
        assert set(calls.complete(session.connection, lower, higher)) == {lower.id, higher.id}

    def test_a_success_gives_way_to_replacements_of_its_followers(
        self, session, connection, background
    ):
        parent = noop.enqueue()
        # The order of their keys is the opposite of the order of their ids.
        followers = [noop.using(after=[parent], unique_key=key).enqueue() for key in "ba"]
        job = start(connection)
        parent.cancel()

        with transaction.atomic():
            noop.using(unique_key="a", replace=True).enqueue()
            outcome = background(succeed, session.connection, job)
            wait_for_conflict(connection, django_connection.connection, outcome)
            noop.using(unique_key="b", replace=True).enqueue()

        assert isinstance(outcome.exception(TIMEOUT), LockNotAvailable)
        (ended,) = succeed(session.connection, job)
        assert set(ended.cancelled_ids) == {follower.id for follower in followers}

    def test_a_success_gives_way_to_a_transaction_that_has_its_batch(
        self, session, connection, other, background
    ):
        batch = enqueue_batch([noop.using(unique_key="a").prepare()])
        job = start(connection)
        successor = noop.using(unique_key="a", replace=True).enqueue()

        with other.transaction():
            other.execute(LOCK_BATCH, [batch.id])
            outcome = background(succeed, session.connection, job)
            wait_for_conflict(connection, other, outcome)
            other.execute(LOCK_JOB, [job.id])

        assert isinstance(outcome.exception(TIMEOUT), LockNotAvailable)
        succeed(session.connection, job)
        assert CompletedJob.objects.get().cause_id == successor.id

    def test_a_redrive_gives_way_to_a_transaction_that_has_its_key(
        self, connection, other, background
    ):
        job = factories.dead_job(job_name=noop.name, idempotency_key="a")

        with other.transaction():
            other.execute(TAKE_KEY, [noop.name, "a"])
            redrive = background(in_thread, operations.redrive, [job.id])
            wait_for_conflict(connection, other, redrive)
            other.execute("SELECT FROM jobs_completed WHERE id = %s FOR UPDATE", [job.id])
            assert redrive.result(TIMEOUT).redriven == []

        assert CompletedJob.objects.get().status == JobStatus.DEAD

    def test_an_atomic_job_that_loses_a_deadlock_for_its_row_uses_no_attempt(
        self, connection, other, background, declare
    ):
        rivals = []

        def lock_job_and_take_key():
            with other.transaction(force_rollback=True):
                other.execute(LOCK_JOB, [job.id])
                other.execute(TAKE_KEY, [noop.name, "a"])

        def handler():
            django_connection.connection.execute("SET LOCAL deadlock_timeout = '10ms'")
            noop.using(unique_key="a").enqueue()
            rivals.append(background(lock_job_and_take_key))
            wait_until_blocked(connection, other)

        job = declare(handler, atomic=True).enqueue()

        run_jobs()

        rivals[0].result(TIMEOUT)
        requeued = ActiveJob.objects.get(pk=job.id)
        assert requeued.claims == 1
        assert requeued.attempt == 0
