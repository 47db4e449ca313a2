"""A limit of 0 holds the jobs that need none of its permits too."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, Limit, operations
from django_pgjobs.testing import run_jobs


@pytest.mark.parametrize("number", ["per_period", "concurrency"])
@pytest.mark.parametrize("amount", [0, 6])
def test_a_limit_of_zero_holds_every_job_until_it_is_raised(db, declare, number, amount):
    @declare(limits=Limit("bank", per_day=10, concurrency=10, cost="amount"))
    def payment(context: JobContext, amount: int, waits: bool) -> None:
        if waits:
            context.receive("approval")

    resumed = payment.enqueue(amount, True)
    run_jobs()
    operations.change_limit("bank", **{number: 0})
    resumed.send("approval")
    free = payment.enqueue(0, False)

    assert not run_jobs()
    assert (resumed.status, free.status) == ("blocked", "blocked")

    operations.change_limit("bank", **{number: 10})

    assert {run.id for run in run_jobs()} == {resumed.id, free.id}
