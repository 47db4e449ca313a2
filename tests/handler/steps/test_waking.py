"""The end of a job wakes the workflows that wait for it, without the sweep."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.maintenance.unblocking.gate_changes import GateWatcher
from django_pgjobs.maintenance.unblocking.steps import WaitSweeper
from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop
from tests.handler.steps.suspending import status, suspend
from tests.worker.turns import Turns, registry_of

later = noop.using(delay=600)


@pytest.fixture
def wait_for(connection, tables):
    def wait_for(kind, awaited, **options):
        job = noop.enqueue()
        suspend(
            Turns(connection, registry_of()),
            lambda context: getattr(context, f"wait_for_{kind}")("w", awaited.id),
            **options,
        )
        return job

    return wait_for


@pytest.fixture
def watch(connection):
    watcher = GateWatcher()
    return lambda: watcher.run_once(connection, batch_size=10)


@pytest.mark.parametrize("end", [operations.cancel, operations.purge])
def test_the_end_of_a_job_resumes_its_waiter(wait_for, watch, end):
    child = later.enqueue()
    job = wait_for("job", child)
    watch()
    assert status(job) == "retryable"
    assert ActiveJob.objects.get(pk=child.id).batch_id == child.id

    end(child)
    watch()

    assert status(job) == "pending"


def test_a_job_may_end_before_the_suspension_is_recorded(wait_for, watch):
    child = later.enqueue()
    job = wait_for("job", child, between=lambda: (child.cancel(), watch()))

    watch()

    assert status(job) == "pending"


def test_a_locked_waiter_is_resumed_once_it_is_free(wait_for, watch, connect):
    child = later.enqueue()
    job = wait_for("job", child)
    other = connect(autocommit=False)
    other.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [job.id])
    child.cancel()
    watch()
    other.rollback()

    watch()

    assert status(job) == "pending"


def test_a_batch_is_over_after_its_members_and_outsiders(wait_for, watch):
    unique = later.using(unique_key="k")
    outsider = unique.enqueue()
    batch = enqueue_batch([later.prepare(), unique.prepare()])
    job = wait_for("batch", batch)

    for awaited in (ActiveJob.objects.get(batch_id=batch.id).pk, outsider.id):
        watch()
        assert status(job) == "retryable"
        operations.cancel(awaited)
    watch()

    assert status(job) == "pending"


def test_the_sweep_makes_up_for_a_lost_wake_up(wait_for, connection):
    child = later.enqueue()
    wait_for("job", child)
    child.cancel()

    assert WaitSweeper().run_once(connection, batch_size=10).notes == {"resumed": 1}
