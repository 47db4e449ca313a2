"""The order in which tasks with a ``rate_limit`` start in Celery's worker."""

from __future__ import annotations

from heapq import heappop, heappush
from random import Random
from types import SimpleNamespace

import pytest
from django.db import connections

from django_pgjobs import operations
from django_pgjobs.celery.worker.rate_limits import RateLimitLine
from tests.celery.transport import tasks
from tests.celery.transport.workers import ended, events, job_of, start
from tests.fixtures.workers import PATIENCE

__all__ = ["events", "start"]

SPACING = 2


def claimed(number, claims=1, waited=0):
    return SimpleNamespace(id=number, claims=claims, waited_ms=1000 * waited)


def none_finished(database, ids):
    return set()


def play(sent_at, *, workers=1):
    """Return when each task starts, in that order, and the number of claims."""
    random = Random(1)
    lines = [RateLimitLine(none_finished) for _ in range(workers)]
    token_at = [0] * workers
    queue = [(at, at, number, 1) for number, at in enumerate(sent_at)]
    starts, all_claims = {}, 0
    while queue:
        now, due_at, number, claims = heappop(queue)
        worker = random.randrange(workers)
        wait = max(token_at[worker] - now, 0)
        job = claimed(number, claims, now - due_at)
        if delay := lines[worker].postponement(
            job, "default", now=now, wait=wait, spacing=SPACING
        ):
            # Delayed jobs become pending once a second.
            heappush(queue, (int(now + delay) + 1, now + delay, number, claims + 1))
        else:
            starts[number] = now + wait
            token_at[worker] = now + wait + SPACING
            all_claims += claims
    return starts, all_claims


LOADS = {
    "a burst and a trickle": [0] * 6 + [2.3 * number for number in range(1, 200)],
    "overload": [0.3 * number for number in range(200)],
    "beyond the longest delay": [0.001 * number for number in range(1000)],
}


@pytest.mark.parametrize("sent_at", LOADS.values(), ids=LOADS)
def test_one_worker_keeps_the_order_and_the_rate_with_few_claims(sent_at):
    starts, claims = play(sent_at)

    assert list(starts) == list(range(len(sent_at)))
    assert max(starts.values()) <= 1.05 * max(sent_at[-1], SPACING * len(sent_at))
    assert claims <= 4 * len(sent_at)


@pytest.mark.parametrize("sent_at", LOADS.values(), ids=LOADS)
def test_more_workers_start_more_tasks(sent_at):
    starts, _ = play(sent_at, workers=3)

    assert max(starts.values()) <= 1.05 * max(sent_at[-1], SPACING * len(sent_at) / 2)


def test_workers_with_rate_to_spare_build_up_no_line():
    sent_at = [SPACING / 3 * number for number in range(1000)]

    starts, _ = play(sent_at, workers=4)

    assert (sum(starts.values()) - sum(sent_at)) / len(sent_at) <= 2 * SPACING


def test_tasks_within_the_limit_are_never_postponed():
    assert play([0, 2, 4, 60]) == ({0: 0, 1: 2, 2: 4, 3: 60}, 4)


@pytest.fixture
def line():
    """Return a line whose two tasks are due at 60 and 120."""
    line = RateLimitLine(none_finished)
    for number in (1, 2):
        line.postponement(claimed(number), "default", now=0, wait=60, spacing=60)
    return line


def test_tasks_that_never_come_back_hold_up_no_others(line):
    assert line.postponement(claimed(3), "default", now=130, wait=0, spacing=60) == 0


def test_one_workers_order_outlasts_a_cancelled_task(line):
    assert line.postponement(claimed(3), "default", now=70, wait=0, spacing=60)
    assert line.postponement(claimed(2, 2), "default", now=120, wait=0, spacing=60) == 0
    assert line.postponement(claimed(4), "default", now=121, wait=0, spacing=60)


def test_one_workers_order_outlasts_a_retry(line):
    assert line.postponement(claimed(3, claims=2), "default", now=30, wait=0, spacing=60)


def test_an_operator_can_run_a_task_early(line):
    assert line.postponement(claimed(2, claims=2), "default", now=5, wait=0, spacing=1) == 0


@pytest.mark.parametrize(
    ("finished", "delay"),
    [
        ({"default": {1, 3}, "other": {2}}, 0),
        ({"default": {3}, "other": {2}}, 120),
        ({"default": {1, 3}, "other": set()}, 180),
        ({"default": set(), "other": set()}, 240),
    ],
)
def test_a_new_task_follows_the_last_one_that_is_left_on_any_shard(finished, delay):
    gone = {"default": set(), "other": set()}
    line = RateLimitLine(lambda database, ids: gone[database].intersection(ids))
    for number, database in enumerate(["default", "other", "default"], 1):
        line.postponement(claimed(number), database, now=0, wait=60, spacing=60)
    gone.update(finished)

    assert line.postponement(claimed(4), "default", now=0, wait=0, spacing=60) == delay


def test_tasks_keep_their_positions_during_an_outage(db, monkeypatch):
    line = RateLimitLine()
    line.postponement(claimed(1), "default", now=0, wait=60, spacing=60)
    monkeypatch.setitem(connections.settings["default"], "NAME", "no_such_database")

    assert line.postponement(claimed(2), "default", now=0, wait=0, spacing=60) == 120


@pytest.mark.exhaustive
@pytest.mark.parametrize("remove", [operations.purge, operations.cancel])
def test_only_a_backlog_that_still_exists_holds_up_a_new_task(app, processes, start, remove):
    def send_postponed():
        job = job_of(tasks.limited.delay())
        processes.wait_for_status(job.id, "retryable")
        return job.id

    start()
    ended(tasks.limited.delay())
    backlog = [send_postponed(), send_postponed()]
    # From here on, only the backlog can hold up a task.
    assert app.control.rate_limit("shop.limited", "100/s", reply=True, limit=1, timeout=PATIENCE)
    backlog.append(send_postponed())

    for job_id in backlog:
        remove(job_id)

    assert ended(tasks.limited.delay()).status == "completed"
