"""Both cells of a row of the page for other queues do the same.

The old queues' cells run only in ``make integration NAME=other-queues``, which installs them.
"""

from __future__ import annotations

import pytest
from django.apps import apps

from .page import find_row

HOUR = 3600


@pytest.fixture(params=["new", "old"] if apps.is_installed("django_q") else ["new"])
def shop(request, open_shop, queue, row):
    """Return the shop with one cell of the test's row."""
    cells = find_row(queue, row)
    is_old = request.param == "old"
    shop = open_shop(queue if is_old else None)
    shop.declare(cells.old if is_old else cells.new)
    return shop


def times(shop):
    return [round(seconds) for _, seconds in shop.calls]


def names(shop):
    return [name for name, _ in shop.calls]


@pytest.mark.parametrize(
    ("queue", "row", "seconds"),
    [
        ("Django Q2", 'async_task("', 0),
        ("Django Q2", "group=", 0),
        ("Django Q2", "next_run=", 60),
        ("RQ", "enqueue_in", 60),
        ("RQ", "enqueue_at", 60),
        ("huey", "`charge(7)`", 0),
        ("huey", "(7,), delay=", 60),
        ("huey", "eta=", 60),
        ("Dramatiq", ".send(", 0),
        ("Dramatiq", "send_with_options", 60),
    ],
)
def test_the_worker_runs_a_task_once_when_it_is_due(shop, seconds):
    shop.enqueue()
    assert shop.calls == []

    shop.work_for(3, 30)

    assert times(shop) == [seconds]


@pytest.mark.parametrize(("queue", "row"), [("huey", "call_local")])
def test_a_local_call_runs_only_in_the_caller(shop):
    assert shop.enqueue() == 7
    shop.work()

    assert names(shop) == ["charge"]


@pytest.mark.parametrize(
    ("queue", "row", "step", "expected"),
    [
        ("Django Q2", '"retry"', 900, [0, 1800]),
        ("Django Q2", "ack_failures", 200_000, [0]),
        ("RQ", "enqueue(charge, 7)`", HOUR, [0]),
        ("RQ", "Retry(", 30, [0, 60, 120, 180]),
        ("huey", "@task()", HOUR, [0]),
        ("huey", "retry_delay", 30, [0, 60, 120, 180, 240, 300]),
        # The backoffs differ, and are random. All are shorter than this step.
        ("Dramatiq", "max_retries", HOUR, [0, HOUR, 2 * HOUR, 3 * HOUR]),
        ("Dramatiq", "throws", HOUR, [0]),
    ],
)
def test_a_failing_task_is_tried_at_these_times(shop, step, expected):
    shop.is_bank_down = True
    shop.enqueue()

    shop.work_for(expected[-1] // step + 3, step)

    assert times(shop) == expected


CHAINS = [
    ("Django Q2", "hook=", "notify", True),
    ("Django Q2", "async_chain", "ship", True),
    ("RQ", "depends_on", "ship", False),
    ("huey", ".then(", "ship", False),
    ("Dramatiq", "pipeline", "ship", False),
]


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize(("queue", "row", "second", "survives_failure"), CHAINS)
def test_the_second_task_follows_the_first(shop, settings, second, survives_failure, fails):
    settings.PGJOBS = {"DEFAULT_MAX_ATTEMPTS": 1}
    shop.is_bank_down = fails
    shop.enqueue()

    shop.work_for(1, 1)

    assert names(shop) == (["charge", second] if survives_failure or not fails else ["charge"])


@pytest.mark.parametrize(("queue", "row"), [("RQ", "unique=True")])
def test_a_duplicate_does_not_run(shop):
    shop.enqueue()
    shop.enqueue()

    shop.work()

    assert names(shop) == ["charge"]


@pytest.mark.parametrize(
    ("queue", "row", "utc_hour"),
    [("Django Q2", "CRON", 21), ("Django Q2", "DAILY", 21), ("huey", "@periodic_task", 6)],
)
def test_a_daily_schedule_keeps_its_time_of_day(shop, utc_hour):
    shop.work_for(8, 3 * HOUR)

    assert times(shop) == [utc_hour * HOUR]


@pytest.mark.parametrize(
    ("queue", "row", "runs"), [("Django Q2", "CRON", 1), ("Django Q2", "DAILY", 3)]
)
def test_a_schedule_runs_this_often_after_three_missed_days(shop, runs):
    shop.clock.shift(72 * HOUR)

    shop.work_for(4, 1)

    assert names(shop) == ["charge"] * runs
