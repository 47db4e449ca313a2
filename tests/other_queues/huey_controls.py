"""The page's rows for huey's exceptions, ``revoke()`` and shared locks, on both queues."""

from __future__ import annotations

import pytest
from huey.exceptions import CancelExecution, RetryTask

from django_pgjobs import Cancel, Limit, Snooze
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import cancel

from .page import find_row

RAISES_ONCE = """
{decorator}
def charge(order_id):
    shop.handle("charge", order_id)
    if len(shop.calls) == 1:
        raise shop.error
"""

LOCKED = """
{decorator}
def charge(order_id):
    shop.handle("charge", order_id)
    shop.meanwhile()

{decorator}
def refund(order_id):
    shop.handle("refund", order_id)
"""


@pytest.mark.parametrize(
    ("queue", "row", "error", "calls"),
    [
        ("huey", "`@task()`", RetryTask(delay=60), 2),
        (None, "`@task()`", Snooze(60), 2),
        (None, "`@task()`", RetryTask(delay=60), 1),
        ("huey", "retries=5", CancelExecution(retry=False), 1),
        (None, "retries=5", Cancel("Not wanted."), 1),
        (None, "retries=5", CancelExecution(retry=False), 2),
    ],
)
def test_each_queue_obeys_only_its_own_exceptions(open_shop, queue, row, error, calls):
    shop, cells = open_shop(queue), find_row("huey", row)
    shop.declare(cells.old if queue else cells.new, charge=RAISES_ONCE)
    shop.error = error
    shop.enqueue()

    shop.work_for(3, 60)

    assert len(shop.calls) == calls


@pytest.mark.parametrize("queue", ["huey", None])
def test_a_revoked_task_does_not_run(open_shop, queue):
    shop, cells = open_shop(queue), find_row("huey", "revoke")
    shop.declare([shop.call])
    first, _ = shop.enqueue(), shop.enqueue()
    (code,) = cells.old if queue else cells.new

    eval(code, {"result": first, "handle": first, "cancel": cancel})  # noqa: S307 - our own page
    shop.work()

    assert len(shop.calls) == 1


def test_on_huey_a_task_fails_while_another_has_their_lock(open_shop):
    shop = open_shop("huey")
    (lock,) = find_row("huey", "lock_task").old
    source = LOCKED.format(decorator=f"@task()\n{lock}")
    tasks = shop.load("tasks", source, lock_task=shop.huey.lock_task)
    shop.meanwhile = shop.work
    tasks.charge(7)
    tasks.refund(7)

    shop.work_for(1, 60)

    assert [name for name, _ in shop.calls] == ["charge"]


def test_a_job_waits_while_another_has_their_limit(open_shop):
    shop, meanwhile = open_shop(), []
    source = LOCKED.format(decorator='@job(limits=[Limit("sync", concurrency=1)])')
    jobs = shop.load("tasks", source, Limit=Limit)

    def work_meanwhile():
        shop.work()
        meanwhile.extend(ActiveJob.objects.order_by("id").values_list("status", flat=True))

    shop.meanwhile = work_meanwhile
    jobs.charge.enqueue(7)
    jobs.refund.enqueue(7)

    shop.work_for(1, 60)

    assert meanwhile == ["running", "blocked"]
    assert [name for name, _ in shop.calls] == ["charge", "refund"]
