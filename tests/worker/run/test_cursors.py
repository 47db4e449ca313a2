"""Each step of a job takes effect once, even if its workers crash."""

from __future__ import annotations

from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import Group
from django.db import transaction

from django_pgjobs.exceptions import InvalidPayload, LeaseLost
from django_pgjobs.maintenance.partitions import Partitioner
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.models import CompletedJob, JobCursor
from django_pgjobs.operations import actions
from django_pgjobs.states import Outcome
from django_pgjobs.store.maintenance.partitions import create_partition
from django_pgjobs.store.run.cursors import save_cursor, take_cursor
from tests import factories
from tests.app.jobs import noop
from tests.fixtures.database import wait_until_blocked
from tests.worker.resuming import begin, lose
from tests.worker.turns import worker

pytestmark = pytest.mark.quick

__all__ = ["worker"]


def step(context, number: int) -> None:
    """Do a step and save the cursor, in one transaction."""
    with transaction.atomic():
        Group.objects.create(name=f"{number} by attempt {context.claims}")
        context.save_cursor(number + 1)


def fail_after(context, number: int) -> None:
    """Do a step, and fail before it is committed."""
    with transaction.atomic():
        step(context, number)
        raise ConnectionError


def effects() -> list[str]:
    return sorted(Group.objects.values_list("name", flat=True))


def test_the_next_attempt_resumes_from_the_last_committed_step(connection, worker):
    noop.enqueue()
    _, first = begin(worker)
    assert first.cursor is None
    step(first, 0)
    with pytest.raises(ConnectionError):
        fail_after(first, 1)
    lose(connection)

    _, second = begin(worker)

    assert second.cursor == 1
    assert effects() == ["0 by attempt 1"]


def test_an_attempt_that_has_lost_its_job_cannot_do_a_step(connection, worker):
    noop.enqueue()
    _, zombie = begin(worker)
    step(zombie, 0)
    lose(connection)

    with pytest.raises(LeaseLost, match=str(zombie.id)):
        step(zombie, 1)
    job, owner = begin(worker)
    step(owner, owner.cursor)
    with pytest.raises(LeaseLost):
        step(zombie, 1)
    worker.end(job)
    GatePruner().run_once(connection, batch_size=10)

    assert not JobCursor.objects.exists()
    with pytest.raises(LeaseLost):
        step(zombie, 1)
    with pytest.raises(LeaseLost):
        _ = zombie.cursor
    assert effects() == ["0 by attempt 1", "1 by attempt 2"]


def test_the_next_attempt_waits_for_a_step_that_is_just_being_committed(
    connect, connection, worker, background
):
    noop.enqueue()
    job, _ = begin(worker)
    zombie, owner = connect(autocommit=False), connect()
    take_cursor(zombie, job.id, job.fence_token)
    assert save_cursor(zombie, job.id, job.fence_token, "1")
    lose(connection)
    (claimed,) = worker.begin()

    found = background(take_cursor, owner, job.id, claimed.fence_token)
    wait_until_blocked(connection, owner)
    zombie.commit()

    assert found.result() == [("1", None)]


def test_values_are_those_of_arguments(worker):
    noop.enqueue()
    _, context = begin(worker)
    value = {"after": factories.server_now(), "files": ["a", "b"]}

    async_to_sync(context.asave_cursor)(value)

    assert async_to_sync(context.acursor)() == value
    with pytest.raises(InvalidPayload, match="cursor"):
        context.save_cursor(object())


def test_a_redriven_job_resumes_from_its_cursor(connection, worker):
    job = noop.enqueue()
    begun, context = begin(worker)
    step(context, 0)
    worker.fail(begun, outcome=Outcome.FAILED, may_retry=False)
    GatePruner().run_once(connection, batch_size=10)

    actions.redrive(None, [job.id])

    assert begin(worker)[1].cursor == 1


def test_a_cursor_is_deleted_with_the_history_of_its_job(connection):
    then = factories.server_now() - timedelta(days=3)
    create_partition(
        connection, table="jobs_completed", day=then.date(), lock_timeout=timedelta(seconds=10)
    )
    old, new = factories.dead_job(completed_at=then), factories.dead_job()
    for job in (old, new):
        JobCursor.objects.create(job_id=job.id, fence_token=1, cursor=1)

    Partitioner(days_ahead=0, retention=timedelta(days=1)).run_once(connection, batch_size=10)

    assert not CompletedJob.objects.filter(pk=old.id).exists()
    assert list(JobCursor.objects.values_list("job_id", flat=True)) == [new.id]
