"""Queue order: weights and strict priority."""

from __future__ import annotations

import re
from collections import Counter

import pytest

from django_pgjobs.worker.claim import queue_order as queues_module
from django_pgjobs.worker.claim.queue_order import EMPTY_FOR, FORGET_AFTER, KEPT_QUEUES, QueueOrder
from django_pgjobs.worker.options import parse_queues
from tests import factories
from tests.worker.claims import claimer

pytestmark = pytest.mark.quick


def serve(order: QueueOrder, turns: int, jobs: int = 1, empty: frozenset[str] = frozenset()):
    """Return how many jobs each queue got, when all but ``empty`` have work."""
    served: Counter[str] = Counter()
    for _ in range(turns):
        for queue in order.candidates():
            if queue in empty:
                order.note_empty(queue)
                continue
            order.charge(queue, jobs)
            served[queue] += jobs
            break
    return served


def test_queues_are_served_in_proportion_to_their_weights():
    served = serve(QueueOrder({"critical": 5, "default": 3, "bulk": 2}), turns=1000)

    assert served == {"critical": 500, "default": 300, "bulk": 200}


def test_no_queue_waits_longer_than_a_round():
    order = QueueOrder({"heavy": 1000, "light": 1})

    served = serve(order, turns=1002)

    assert served["light"] >= 1


def test_the_turns_of_an_empty_queue_go_to_the_others():
    order = QueueOrder({"a": 1, "b": 1})

    assert serve(order, turns=10, empty=frozenset({"a"})) == {"b": 10}


def test_a_preferred_queue_is_tried_first_once():
    order = QueueOrder({"a": 1, "b": 1, "c": 1})

    order.prefer("c")

    assert [order.candidates()[0] for _ in range(2)] == ["c", "a"]


def test_a_queue_that_is_always_preferred_starves_no_other():
    order = QueueOrder({"busy": 100, "grouped": 1})
    served = Counter()

    for _ in range(10):
        order.prefer("grouped")
        served += serve(order, turns=1)

    assert served == {"busy": 5, "grouped": 5}


@pytest.fixture
def clock(monkeypatch):
    """Return a clock that a test moves: a list of one time in seconds."""
    now = [1000.0]
    monkeypatch.setattr(queues_module, "monotonic", lambda: now[0])
    return now


@pytest.mark.parametrize("is_strict", [False, True])
def test_an_empty_queue_is_tried_after_the_others_for_a_moment(clock, is_strict):
    order = QueueOrder({"a": 1, "b": 1}, is_strict=is_strict)
    assert serve(order, turns=1, empty=frozenset({"a"})) == {"b": 1}

    assert order.candidates() == ["b", "a"]
    clock[0] += EMPTY_FOR
    assert order.candidates() == ["a", "b"]


def test_a_queue_that_was_empty_has_saved_up_no_turns(clock):
    order = QueueOrder({"a": 1, "b": 1})
    serve(order, turns=1000, empty=frozenset({"a"}))
    serve(order, turns=1000)

    clock[0] += EMPTY_FOR

    assert serve(order, turns=1) == {"a": 1}
    assert serve(order, turns=100) == {"a": 50, "b": 50}


@pytest.mark.parametrize("queue", ["", "unknown"])
def test_only_a_served_queue_can_be_preferred(queue):
    order = QueueOrder({"a": 1, "b": 1})

    order.prefer(queue)

    assert order.candidates() == ["a", "b"]


def test_strict_order_knows_no_preference():
    order = QueueOrder({"a": 1, "b": 1}, is_strict=True)

    order.prefer("b")

    assert order.candidates() == ["a", "b"]


def test_in_strict_order_a_later_queue_waits_for_the_earlier_ones():
    order = QueueOrder({"a": 1, "b": 100}, is_strict=True)

    assert serve(order, turns=10) == {"a": 10}
    assert serve(order, turns=10, empty=frozenset({"a"})) == {"b": 10}


def test_a_queue_added_later_does_not_catch_up():
    order = QueueOrder({"a": 1})
    serve(order, turns=1000)

    order.add(["b", "a"])

    assert serve(order, turns=100) == {"a": 50, "b": 50}


def test_weights_are_parsed():
    weights = parse_queues("critical=5, default=3,bulk")

    assert weights == {"critical": 5, "default": 3, "bulk": 1}
    assert list(weights) == ["critical", "default", "bulk"]


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("a,a", ["'a'", "'a,a'"]),
        ("a=0", ["'a'", "1000", "'0'"]),
        ("a=x", ["'a'", "1000", "'x'"]),
        ("a=1001", ["'a'", "1000", "'1001'"]),
        ("a=", ["'a'", "1000", "''"]),
        ("", ["63", "''"]),
    ],
)
def test_a_wrong_list_of_queues_is_rejected(text, values):
    with pytest.raises(ValueError, match=".*".join(map(re.escape, values))):
        parse_queues(text)


@pytest.mark.parametrize("is_strict", [False, True])
def test_a_hurried_claim_skips_for_longer_unless_the_order_is_strict(monkeypatch, is_strict):
    order = QueueOrder({"a": 1}, is_strict=is_strict)
    monkeypatch.setattr(queues_module, "monotonic", lambda: 100.0)
    order.note_empty("a")
    assert order.was_empty("a")

    monkeypatch.setattr(queues_module, "monotonic", lambda: 100.0 + 1.5 * EMPTY_FOR)

    assert order.was_empty("a") is not is_strict


def test_the_highest_weight_is_allowed():
    assert parse_queues("a=1000") == {"a": 1000}


def test_replaced_queues_are_served_in_their_new_order():
    order = QueueOrder({"a": 1, "b": 1}, is_strict=True)

    order.replace(["c", "b"])

    assert order.candidates() == order.names == ["c", "b"]


def test_queues_can_be_compared_by_the_highest_priority_of_any_tenant(connection):
    walker = claimer(empty=1, a=1, b=1)
    walker.order.compares_priorities = True
    for tenant, (queue, priority) in enumerate([("a", 5), ("b", 1), ("b", 9)]):
        factories.pending_job(tenant_id=tenant, queue_name=queue, priority=priority)

    assert [job.queue_name for job in walker.claim(connection, 1)] == ["b"]


def test_a_large_claim_uses_up_as_many_turns_as_it_has_jobs():
    order = QueueOrder({"a": 1, "b": 1})
    order.charge("a", 10)

    assert serve(order, turns=10) == {"b": 10}


def test_discovering_a_given_queue_keeps_its_weight():
    order = QueueOrder({"a": 3, "b": 1})
    order.add(["a"])

    assert serve(order, turns=8) == {"a": 6, "b": 2}


def test_a_queue_that_was_given_or_still_has_pending_jobs_is_not_forgotten(clock):
    order = QueueOrder({"given": 1})
    order.add(["given", "pending", "unused"])
    order.charge("given", 1)
    clock[0] += FORGET_AFTER
    order.add(["pending", *map(str, range(KEPT_QUEUES))])

    order.forget_unused(in_flight=set)

    assert order.served & {"given", "pending", "unused"} == {"given", "pending"}


def test_a_weight_may_have_spaces_around_its_equals_sign():
    assert parse_queues("a = 1 b= 2") == {"a": 1, "b": 2}


def test_the_error_for_a_wildcard_says_how_to_serve_all_queues():
    with pytest.raises(ValueError, match="omit --queues"):
        parse_queues("*")
