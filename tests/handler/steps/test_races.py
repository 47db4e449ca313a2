"""Interleavings of attempts, senders and maintenance, on separate connections."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib.auth.models import Group
from django.db import connections, transaction

from django_pgjobs import Message, operations
from django_pgjobs.exceptions import LeaseLost
from django_pgjobs.maintenance.unblocking.steps import Resumer, WaitSweeper
from django_pgjobs.models import ActiveJob
from django_pgjobs.models.steps import JobMessage, JobStep
from django_pgjobs.outcomes import Cancel
from django_pgjobs.states import Outcome
from django_pgjobs.store.steps.messages import insert_message
from django_pgjobs.store.steps.step_rows import Step, begin_wait, save_step
from django_pgjobs.testing import advance
from tests.app.jobs import noop
from tests.fixtures.workers import wait_until
from tests.handler.steps.suspending import status, suspend
from tests.worker.resuming import begin, lose
from tests.worker.turns import worker

__all__ = ["worker"]


@pytest.fixture
def job(tables):
    return noop.enqueue()


def maintain(connection) -> None:
    Resumer().run_once(connection, batch_size=10)
    WaitSweeper().run_once(connection, batch_size=10)


def receive(context, timeout=None):
    return context.receive("m", timeout=timeout)


def test_a_sender_resumes_the_job_when_it_commits(worker, job):
    suspend(worker, receive)

    with transaction.atomic():
        job.send("m", 1)
        assert status(job) == "retryable"

    assert receive(begin(worker)[1]) == Message(True, 1)


def test_a_message_during_the_suspension_is_not_lost(connection, worker, job):
    suspend(worker, receive, between=lambda: (job.send("m"), maintain(connection)))
    assert status(job) == "retryable"

    maintain(connection)

    assert status(job) == "pending"
    maintain(connection)
    assert not JobMessage.objects.get().is_new


def test_a_wait_leaves_the_message_that_a_parallel_wait_has_missed(connection, worker, job):
    claimed, _ = begin(worker)
    attempt = connection, claimed.id, claimed.fence_token
    begin_wait(*attempt, Step("first", "receive", 1), None, is_watched=False)
    job.send("first")
    begin_wait(*attempt, Step("second", "receive", 2), None, is_watched=False)
    worker.fail(claimed, outcome=Outcome.SNOOZED, delay=timedelta(hours=1))

    maintain(connection)

    assert status(job) == "pending"


def test_a_locked_job_is_resumed_later_and_delays_no_other(connect, connection, worker, job):
    suspend(worker, receive)
    other = noop.enqueue()
    suspend(worker, receive)
    holder = connect(autocommit=False)
    holder.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [job.id])

    job.send("m")
    # This sender crashes after its commit.
    insert_message(connection, other.id, "m", "1")
    maintain(connection)
    assert (status(job), status(other)) == ("retryable", "pending")
    holder.rollback()
    maintain(connection)

    assert status(job) == "pending"


@pytest.mark.parametrize("commits", [True, False])
def test_a_timeout_waits_for_an_open_sender_without_a_worker(connect, worker, job, commits):
    sender = connect(autocommit=False)
    assert insert_message(sender, job.id, "m", "1")

    suspend(worker, lambda context: receive(context, 0))
    sender.commit() if commits else sender.rollback()
    ActiveJob.objects.update(status="pending")

    assert receive(begin(worker)[1], 0) == (Message(True, 1) if commits else Message(False))


def test_a_message_just_before_the_timeout_arrives(connection, worker, job):
    def send_first(execute, sql, *args):
        if "close_message" in sql:
            # Like a statement that started before the deadline, and writes only now.
            connection.execute("UPDATE pgjobs_steps SET deadline = deadline + interval '1 hour'")
            assert insert_message(connection, job.id, "m", "1")
        return execute(sql, *args)

    with connections["default"].execute_wrapper(send_first):
        assert receive(begin(worker)[1], 0) == Message(True, 1)


def test_the_deadline_decides_however_late_the_next_attempt_is(worker, job):
    suspend(worker, lambda context: receive(context, 3600))
    other = noop.enqueue()
    suspend(worker, lambda context: receive(context, 3600))

    assert job.send("m", 1)
    advance("2 hours")
    assert not operations.send_message(other, "m", 2)
    assert other.send("another name")

    assert receive(begin(worker)[1], 3600) == Message(True, 1)


def test_a_timeout_stands_after_a_crash_before_its_step_is_saved(connection, worker, job):
    def crash(execute, sql, *args):
        if "save_step" in sql:
            raise SystemExit
        return execute(sql, *args)

    with connections["default"].execute_wrapper(crash), pytest.raises(SystemExit):
        receive(begin(worker)[1], 0)
    lose(connection)

    assert not job.send("m")
    assert receive(begin(worker)[1], 0) == Message(False)


def test_a_zombie_cannot_write(connection, worker, job):
    _, zombie = begin(worker)
    lose(connection)
    _, owner = begin(worker)

    with pytest.raises(LeaseLost):
        zombie.step("a", lambda: Group.objects.create(name="zombie").name, atomic=True)
    with pytest.raises(LeaseLost):
        receive(zombie, 0)

    assert owner.step("a", lambda: Group.objects.create(name="owner").name) == "owner"
    assert Group.objects.count() == 1
    assert job.send("m")


def test_the_next_attempt_waits_for_a_step_that_is_being_committed(
    connect, connection, worker, job, background
):
    claimed, _ = begin(worker)
    zombie = connect(autocommit=False)
    step = Step("a", "step", 1, result='"zombie"')
    assert save_step(zombie, job.id, claimed.fence_token, step, timedelta(0))
    lose(connection)
    _, owner = begin(worker)

    def run():
        try:
            return owner.step("a", lambda: "owner", atomic=True)
        finally:
            connections.close_all()

    found = background(run)
    blocked = "SELECT 1 FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
    wait_until(
        lambda: connection.execute(blocked, [zombie.info.backend_pid]).fetchone(), "it waits"
    )
    zombie.commit()

    assert found.result() == "zombie"


def test_a_step_clears_the_suspicion_of_a_poison_pill(connection, worker, job):
    ActiveJob.objects.update(losses=2)

    begin(worker)[1].step("a", int)

    assert ActiveJob.objects.get().losses == 0


def test_no_step_starts_after_a_cancellation(worker, job):
    _, context = begin(worker)

    context.step("a", job.cancel)

    with pytest.raises(Cancel):
        context.step("b", pytest.fail)


def test_a_force_stop_rolls_the_running_step_back(connect, worker, job, background):
    def stop():
        try:
            return operations.force_stop(job)
        finally:
            connections.close_all()

    def work():
        Group.objects.create(name="a")
        assert background(stop).result()

    with pytest.raises(LeaseLost):
        begin(worker)[1].step("a", work, atomic=True)

    assert not Group.objects.exists()


def test_a_job_that_ends_during_the_suspension_resumes_its_waiter(connection, worker, job):
    child = noop.using(delay=60).enqueue()
    suspend(
        worker,
        lambda context: context.wait_for_job("w", child.id),
        between=lambda: (child.cancel(), maintain(connection)),
    )
    maintain(connection)

    # New code no longer has that wait.
    suspend(worker, lambda context: context.sleep("s", 60))
    maintain(connection)

    assert status(job) == "retryable"
    assert not JobStep.objects.filter(is_watched=True).exists()


def test_the_sweep_reaches_every_waiting_job(connection, worker):
    slow, quick = (noop.using(delay=60).enqueue() for _ in range(2))
    for child in [slow] * 6 + [quick]:
        last = noop.enqueue()
        suspend(worker, lambda context, child=child: context.wait_for_job("w", child.id))
    quick.cancel()

    sweeper = WaitSweeper()
    for _ in range(2):
        sweeper.run_once(connection, batch_size=1)

    assert [row.pk for row in ActiveJob.objects.filter(status="pending")] == [last.id]


def test_a_message_that_outlives_its_job_is_deleted(connect, connection, job):
    sender = connect(autocommit=False)
    insert_message(sender, job.id, "m", "1")
    assert operations.purge(job).purged
    sender.commit()

    maintain(connection)

    assert not JobMessage.objects.exists()
