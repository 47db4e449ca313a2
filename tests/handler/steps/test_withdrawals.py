"""A workflow that is replaced between two steps starts no further one."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import JobContext
from django_pgjobs.store.cached_plans import PLAIN_RUNS
from django_pgjobs.testing import run_jobs

#: Enough for the check to use its cached plan.
STEPS = PLAIN_RUNS + 2


@pytest.mark.parametrize(
    ("order", "done"), [(1, ["before"] * STEPS), (2, ["before"] * STEPS + ["after"])]
)
def test_a_replace_between_two_steps_stops_only_the_workflow_with_its_key(
    tables, declare, background, order, done
):
    steps = []

    @declare(unique_by=["order_id"])
    def fulfill(context: JobContext, order_id: int, is_first: bool = False) -> None:
        if is_first:
            for number in range(STEPS):
                context.step(f"step {number}", lambda: steps.append("before"))
            background(replace).result()
            context.step("last", lambda: steps.append("after"))

    def replace():
        try:
            fulfill.using(replace=True).enqueue(order)
        finally:
            connection.close()

    fulfill.enqueue(1, is_first=True)
    run_jobs()

    assert steps == done
