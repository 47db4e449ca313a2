"""Print pickles of the values that a project may cache, or check those of another release."""

from __future__ import annotations

import copy
import pickle
import sys
from datetime import UTC, datetime

import django

from django_pgjobs import Batch, EnqueuedJob, StepState, enqueue_many, get_job, job
from django_pgjobs.views import ShownProgress

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)


@job(name="pickles.pay", unique_by="amount")
def pay(*, amount: int):
    return amount, "EUR"


def plain_values():
    # They need the models.
    from django_pgjobs.operations import Erasure, UnsuccessfulFilter
    from django_pgjobs.outbox import Event

    return [
        EnqueuedJob(7, "pay", created=True),
        Batch(7),
        Erasure(jobs=2, running=[7]),
        UnsuccessfulFilter(queue="mail", fault="site"),
        StepState("charge", "step", "completed", NOON, NOON, None, None, {"net": 3}),
        ShownProgress("running", 50, 1, 2, "Half"),
        Event(id="7", source="shop", type="paid", time=NOON, data={}, key=None, address="a"),
        pay.using(priority=3, delay=60, tenant="acme").prepare(amount=2),
    ]


def dump():
    from django_pgjobs.testing import run_jobs

    finished = pay.enqueue(amount=3)
    run_jobs()
    assert finished.result == (3, "EUR")
    handle = get_job(pay.enqueue(amount=1).id)
    values = [finished, handle, handle.read_output(), *plain_values()]
    sys.stdout.write(pickle.dumps(values).hex())


def check(text):
    finished, handle, output, *values = pickle.loads(bytes.fromhex(text))  # noqa: S301 - our own
    assert values == copy.deepcopy(values) == plain_values()
    assert (finished.status, finished.result) == ("completed", (3, "EUR"))
    assert output == handle.read_output()
    (enqueued,) = enqueue_many([values[-1]])
    assert enqueued.created
    assert get_job(enqueued.id).tenant == "acme"
    enqueued.cancel()

    get_job(handle.id).cancel()
    assert handle.status == "pending", "A handle keeps what it has read."
    handle.refresh()
    assert handle.status == "cancelled"
    sys.stdout.write("loaded")


if __name__ == "__main__":
    django.setup()
    if len(sys.argv) > 1:
        check(sys.argv[1])
    else:
        dump()
