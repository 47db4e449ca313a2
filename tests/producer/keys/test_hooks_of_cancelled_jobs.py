"""A job waits for the failure hook of an earlier job that had its key."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, Snooze, operations
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def done():
    return []


@pytest.fixture
def declare_charge(declare, done):
    """Declare a job whose hook's queue is behind."""

    def make(**options):
        @declare(name="hook", queue="hooks")
        def mark_unpaid(context: JobContext, *, order: int, restarts: bool = False):
            if restarts:
                restart = context.step("restart", lambda: charge.enqueue(order=order).id)
                context.wait_for_job("wait", restart)
            done.append(f"unpaid {order}")

        @declare(
            name="charge", unique_by="order", on_failure=mark_unpaid, max_attempts=1, **options
        )
        def charge(*, order: int, fails: bool = False, restarts: bool = False):
            if fails:
                raise ValueError
            done.append(f"paid {order}")

        # A worker stores the hooks when it starts.
        run_jobs()
        operations.pause("hooks")
        return charge

    return make


def catch_up():
    run_jobs()
    operations.resume("hooks")
    run_jobs()
    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize("options", [{}, {"unique_for": "1h"}, {"debounce": "1s"}], ids=str)
def test_the_hook_does_not_undo_the_new_job(declare_charge, done, options):
    charge = declare_charge(**options)
    charge.enqueue(order=1).cancel()
    charge.enqueue(order=1)
    charge.enqueue(order=2)
    advance(1)

    catch_up()

    assert done == ["paid 2", "unpaid 1", "paid 1"]


def test_nor_does_that_of_a_job_that_was_cancelled_with_its_parent(declare_charge, done):
    charge = declare_charge()
    parent = noop.enqueue()
    charge.using(after=parent).enqueue(order=1)
    parent.cancel()
    run_jobs()
    charge.using(after=noop.enqueue()).enqueue(order=1)

    catch_up()

    assert done == ["unpaid 1", "paid 1"]


def test_the_new_job_keeps_its_key_and_its_position_in_its_group(declare_charge, done):
    charge = declare_charge().using(group="customer")
    charge.enqueue(order=1).cancel()
    new = charge.enqueue(order=1)
    charge.enqueue(order=2)
    run_jobs()

    assert charge.enqueue(order=1).id == new.id
    catch_up()

    assert done == ["unpaid 1", "paid 1", "paid 2"]


def test_cancelling_the_hook_lets_the_job_go(declare_charge, done):
    charge = declare_charge()
    charge.enqueue(order=1).cancel()
    charge.enqueue(order=1)
    run_jobs()

    operations.cancel(ActiveJob.objects.get(job_name="hook").pk)
    run_jobs()

    assert done == ["paid 1"]


@pytest.mark.parametrize("expires", [None, "1s"], ids=["dead", "expired"])
def test_nor_does_the_hook_of_a_dead_or_expired_job(declare_charge, done, expires):
    charge = declare_charge()
    charge.using(expires=expires).enqueue(order=1, fails=True)
    advance(2)
    run_jobs(raise_errors=False)
    charge.enqueue(order=1)

    catch_up()

    assert done == ["unpaid 1", "paid 1"]


def test_the_hook_of_a_failed_run_does_not_hold_up_its_schedule(declare_charge, done):
    charge = declare_charge()
    for _ in range(2):
        run = charge.enqueue(order=1, fails=True)
        ActiveJob.objects.filter(pk=run.id).update(meta={"schedule": "dues"})
        run_jobs(raise_errors=False)

    assert list(ActiveJob.objects.values_list("job_name", flat=True)) == ["hook", "hook"]


@pytest.mark.parametrize(
    ("error", "expected"),
    [(ConnectionError(), ["unpaid", "paid"]), (Snooze(60), ["paid", "unpaid"])],
    ids=["retry", "snooze"],
)
def test_a_job_waits_for_the_retry_of_a_hook_but_not_for_a_snooze(declare, done, error, expected):
    errors = [error]

    @declare(backoff=60)
    def mark_unpaid():
        if errors:
            raise errors.pop()
        done.append("unpaid")

    @declare(unique_by=[], on_failure=mark_unpaid)
    def charge():
        done.append("paid")

    run_jobs()
    charge.enqueue().cancel()
    run_jobs(raise_errors=False)
    charge.enqueue()
    run_jobs()
    advance("1h")
    run_jobs()

    assert done == expected


def test_a_hook_can_enqueue_the_job_again_and_wait_for_it(declare_charge, done):
    declare_charge().enqueue(order=1, restarts=True).cancel()

    catch_up()

    assert done == ["paid 1", "unpaid 1"]
