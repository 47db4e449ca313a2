"""A worker's empty queues cost it no statements, and it still finds every job in them."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import psycopg
import pytest

from django_pgjobs.worker.claim import queue_order
from django_pgjobs.worker.claim.queue_order import EMPTY_FOR, FEW_QUEUES, QueueOrder
from tests.worker.claims import claimer, configure, fill, finish

QUEUES = dict.fromkeys((f"q{number}" for number in range(1_000)), 1)


class Recording:
    """An executor that notes the names of its statements."""

    def __init__(self, connection):
        self._names = names = []

        class Cursor(psycopg.Cursor):
            def execute(self, query, *args, **kwargs):
                names.append(query.split()[2].removesuffix("_of_tenant"))
                return super().execute(query, *args, **kwargs)

        self.cursor = lambda: Cursor(connection)

    def take(self) -> list[str]:
        taken = self._names.copy()
        self._names.clear()
        return taken


@pytest.fixture
def recording(connection):
    return Recording(connection)


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Return a clock that a test moves: a list of one time in seconds."""
    now = [1000.0]
    monkeypatch.setattr(queue_order, "monotonic", lambda: now[0])
    return now


@pytest.fixture
def claims(connection):
    """Return a claimer that has just found all of its queues empty."""
    claims = claimer(**QUEUES)
    assert claims.claim(connection, 1) == []
    return claims


def queues_of(jobs) -> list[str]:
    return [job.queue_name for job in jobs]


@pytest.mark.parametrize("seconds", [0, 1])
def test_a_poll_of_an_idle_worker_is_one_statement(connection, recording, claims, clock, seconds):
    fill(connection, 1, 1, queue="of_another_worker")
    clock[0] += seconds

    assert claims.claim(recording, 1) == []
    assert recording.take() == ["list_queues"]


def test_a_worker_with_few_queues_does_not_read_those_of_others(recording):
    claims = claimer(**dict.fromkeys(list(QUEUES)[:FEW_QUEUES], 1))

    assert claims.claim(recording, 1) == []
    assert recording.take() == ["claim_jobs"] * FEW_QUEUES


def test_a_busy_worker_checks_all_empty_queues_at_once(connection, recording, claims, clock):
    fill(connection, 1, 10, queue="q500")

    for _ in range(2):
        clock[0] += 1
        assert all(claims.claim(recording, 1) for _ in range(3))
        assert recording.take() == ["list_queues"] + 3 * ["claim_jobs"]


def test_a_queue_that_has_run_empty_is_tried_only_once(connection, recording, claims):
    fill(connection, 1, 1, queue="q500")
    assert claims.claim(connection, 1)

    assert claims.claim(recording, 1) == claims.claim(recording, 1) == []
    assert recording.take() == ["claim_jobs", "list_queues", "list_queues"]


def test_a_job_without_a_notification_is_found_before_the_worker_sleeps(connection, claims):
    fill(connection, 1, 1, queue="q999")

    assert queues_of(claims.claim(connection, 1)) == ["q999"]


def test_an_old_list_is_no_reason_to_sleep(claims, clock):
    assert claims.order.is_empty
    clock[0] += EMPTY_FOR
    assert not claims.order.is_empty


def test_a_woken_worker_claims_with_its_first_statement(connection, recording, claims, clock):
    clock[0] += 1
    fill(connection, 1, 1, queue="q999")
    claims.order.prefer("q999")

    assert queues_of(claims.claim(recording, 1)) == ["q999"]
    assert recording.take() == ["claim_jobs"]


def test_a_needless_wake_up_hides_no_job(connection, claims, clock):
    clock[0] += 1
    fill(connection, 1, 1, queue="q999")
    claims.order.prefer("q0")

    assert queues_of(claims.claim(connection, 1)) == ["q999"]


def test_a_queue_that_is_always_preferred_hides_no_other(connection, claims, clock):
    clock[0] += 1
    fill(connection, 1, 10, queue="q0")
    fill(connection, 1, 1, queue="q999")
    served = []

    for _ in range(2):
        claims.order.prefer("q0")
        served += queues_of(claims.claim(connection, 1))

    assert served == ["q0", "q999"]


def test_queues_with_jobs_are_served_by_their_weights(connection, clock):
    claims = claimer(**QUEUES | {"q7": 3})
    fill(connection, 1, 20, queue="q7")
    fill(connection, 1, 20, queue="q8")
    served = Counter()

    for _ in range(16):
        clock[0] += EMPTY_FOR / 3
        served.update(queues_of(claims.claim(connection, 1)))

    assert served == {"q7": 12, "q8": 4}


def test_in_strict_order_a_wake_up_does_not_favor_a_later_queue(connection, clock):
    claims = replace(claimer(), order=QueueOrder(QUEUES, is_strict=True))
    for queue in ("q100", "q20", "q3"):
        fill(connection, 1, 1, queue=queue)
    claims.order.note_listed([])
    claims.order.prefer("q100")
    clock[0] += 1

    jobs = [job for _ in range(3) for job in claims.claim(connection, 1)]

    assert queues_of(jobs) == ["q3", "q20", "q100"]


def test_a_discovered_queue_is_served(connection, claims):
    fill(connection, 1, 1, queue="new")

    claims.order.add(["new"])

    assert "new" in claims.order.served
    assert claims.claim(connection, 1, needs_refill=lambda: True)


def test_a_free_slot_under_a_cap_is_not_offered_to_empty_queues(connection, recording, claims):
    configure(connection, 1, cap=1)
    fill(connection, 1, 1, queue="q1")
    finish(connection, claims.claim(connection, 1))
    assert claims.claim(connection, 1) == []

    claims.mark_capped_queues_refilled()

    assert claims.claim(recording, 1, needs_refill=lambda: True) == []
    assert recording.take() == []
