"""Bad days of workflows. Each must have all its effects, or be reported."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests.incidents.judge import play
from tests.tiers import sample

pytestmark = pytest.mark.exhaustive

CAUSES = ["error", "deploy"]


def interrupt(day, cause, code, *, after, before):
    """Run ``code``, whose workflow then fails or is suspended between two effects."""
    if cause == "error":
        day.provider.glitches = {before}
        day.run(code)
        day.wait(lambda: day.provider.refused, "the error")
    else:
        day.provider.hold(after)
        day.run(code)
        day.wait_for(after)
        day.deploy()
    day.jobs_end()


@pytest.mark.parametrize("cause", sample(CAUSES))
@play()
def test_billing_is_interrupted(day, cause):
    day.expect("bill_customers", [f"{what} {n}" for what in ("number", "charge") for n in "123"])
    code = "Bill.objects.bulk_create(Bill() for _ in range(3)); bill_customers.enqueue()"
    interrupt(day, cause, code, after="number 2", before="charge 2")

    day.follow_advice("bill_customers")
    day.jobs_end()


@pytest.mark.parametrize("cause", CAUSES)
@play()
def test_a_checkout_is_interrupted(day, cause):
    day.expect("check_out", ["reserve 1", "charge 1", "ship 1"])
    code = "check_out.enqueue(order_id=Order.objects.create().pk)"
    interrupt(day, cause, code, after="reserve 1", before="charge 1")

    day.follow_advice("check_out")
    day.jobs_end()


@pytest.mark.parametrize("cause", CAUSES)
@play()
def test_a_saga_is_interrupted(day, cause):
    day.expect("book_trip", ["hotel", "flight"])
    interrupt(day, cause, "book_trip.enqueue()", after="hotel", before="flight")


def lose_a_trip(day):
    """The airline is down until the saga has cancelled its hotel and is dead."""
    day.provider.refusals = {"flight": 503}
    day.run("book_trip.enqueue()")
    day.jobs_end()
    assert day.provider.undone["hotel"] == 1
    day.provider.recover()
    day.expect("book_trip", ["hotel", "flight"])


@play()
def test_a_saga_is_repaired_as_advised(day):
    lose_a_trip(day)

    day.follow_advice("book_trip", step="hotel")
    day.resumes(within=timedelta(minutes=1))


@play()
def test_a_saga_is_retried_from_its_failed_step(day):
    lose_a_trip(day)

    day.browser.open("/admin/django_pgjobs/completedjob/1/change/")
    day.retry_from("flight", warning="undo hotel")
    day.jobs_end()


@play()
def test_a_cancelled_archive_is_retried(day):
    day.expect("archive", [*(f"copy {number}" for number in range(10)), "delete originals"])
    day.provider.hold("copy 2")
    day.run("archive.enqueue(files=10)")
    day.wait_for("copy 2")
    day.run("operations.cancel([1])")
    day.lingers()
    day.provider.recover()
    day.jobs_end()

    day.run("operations.redrive([1])")
    day.jobs_end()
