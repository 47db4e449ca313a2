"""A step and a whole job are excused for the same failures."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import Error, connections

from django_pgjobs import Breaker, JobContext, Retry
from django_pgjobs.testing import advance, run_jobs

HOUR = timedelta(hours=1)


@pytest.fixture(params=["step", "async step", "job"])
def retried(request, declare):
    """Return a function that enqueues a call with this many tries."""

    def enqueue(call, tries, **options):
        def step(context: JobContext, bank: str) -> None:
            context.step("call", call, max_attempts=tries)

        async def async_step(context: JobContext, bank: str) -> None:
            await context.astep("call", call, max_attempts=tries)

        def whole(bank: str) -> None:
            call()

        handler = {"step": step, "async step": async_step, "job": whole}[request.param]
        attempts = tries if handler is whole else 9
        return declare(max_attempts=attempts, backoff=HOUR, **options)(handler).enqueue("first")

    return enqueue


def set_breakers(state, *, keyed):
    with connections["default"].cursor() as cursor:
        query = "UPDATE breakers SET state = %s, retry_at = NULL WHERE (keyed_by IS NOT NULL) = %s"
        cursor.execute(query, [state, keyed])


@pytest.mark.parametrize(
    ("error", "tries", "states", "by", "expected"),
    [
        (OSError, 2, ["closed", "half_open", "open"], (), 4),
        (OSError, 2, ["closed", "half_open"], "bank", 3),
        (Retry, 2, ["open"], (), 3),
        (OSError, 2, [], (), 2),
        (OSError, 1, ["open"], (), 1),
        (KeyError, 2, ["open"], (), 1),
    ],
)
@pytest.mark.slow
def test_a_failure_counts_only_while_the_breaker_is_closed(
    db, retried, *, error, tries, states, by, expected
):
    calls, states = [], iter(states)

    def call():
        calls.append(set_breakers(next(states, "closed"), keyed=bool(by)))
        raise error

    job = retried(call, tries, breaker=Breaker("bank", by=by), discard_on=[KeyError])
    for _ in range(expected):
        run_jobs(raise_errors=False)
        set_breakers("closed", keyed=bool(by))
        advance(HOUR)

    assert (job.status, len(calls)) == ("dead", expected)


def test_an_outage_does_not_count_even_inside_another_error(tables, retried):
    outages = [1, 2]

    def call():
        try:
            with connections["default"].cursor() as cursor:
                if outages and outages.pop():
                    cursor.execute("DO $$ BEGIN RAISE disk_full; END $$")
        except Error as error:
            raise RuntimeError from error

    job = retried(call, 2)
    for _ in range(3):
        run_jobs(raise_errors=False)
        advance(HOUR)

    assert job.status == "completed"
