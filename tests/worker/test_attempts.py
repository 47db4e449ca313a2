"""Attempts in flight: whether they may start, and the slots that they take."""

from __future__ import annotations

import threading
from collections import deque

import pytest

from django_pgjobs.handler.context import StopReason, tell_to_stop
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding
from django_pgjobs.worker.attempts import AttemptsInFlight, add_waiting, take_all
from django_pgjobs.worker.capacity import PoolLoad
from tests.worker.attempts import chunk_of, new_attempt


@pytest.fixture
def load():
    return PoolLoad(2)


@pytest.fixture
def in_flight(load):
    return AttemptsInFlight({"threads": load})


def test_no_attempt_starts_in_a_stopping_worker():
    stopping = threading.Event()
    attempt = new_attempt(stopping=stopping)
    assert attempt.may_start

    stopping.set()

    assert not attempt.may_start


@pytest.mark.parametrize("seconds", [(10, 60), (60, 10), (None, 10)], ids=str)
@pytest.mark.parametrize(("waited", "may_start"), [(9, True), (10, False)])
def test_a_prefetched_chunk_starts_only_before_any_of_its_jobs_expires(
    in_flight, monkeypatch, seconds, waited, may_start
):
    now = 100
    monkeypatch.setattr("django_pgjobs.worker.attempts.monotonic", lambda: now)
    chunk = chunk_of(*({"expires_in": one} for one in seconds))
    in_flight.add([new_attempt(1), new_attempt(2), *chunk])

    now += waited

    assert chunk[0].may_start == may_start


def test_a_chunk_does_not_start_if_the_limit_of_one_job_is_exhausted(in_flight):
    chunk = chunk_of({"gates": ["limit bank/1"]}, {"gates": ["limit bank/2"]})
    in_flight.add(chunk)

    in_flight.withdraw({"limit bank/2"})

    assert not chunk[0].may_start


def test_a_chunk_is_cut_short_only_when_all_its_jobs_are_told_to_stop():
    first, second = chunk_of({}, {})

    tell_to_stop(first.context, StopReason.CANCELLED)
    assert not first.is_cut_short
    tell_to_stop(second.context, StopReason.CANCELLED)
    assert first.is_cut_short


def test_a_chunk_takes_one_slot(in_flight, load):
    in_flight.add(chunk_of({}, {}, {}))

    assert load.free == 1


def test_an_attempt_that_was_set_aside_frees_its_slot_once(in_flight, load):
    ended = new_attempt(1)
    in_flight.add([ended, new_attempt(2)])

    for free in (in_flight.free_slots, in_flight.free_slots, in_flight.remove):
        free([ended])
        assert load.free == 1


def test_the_claimer_learns_once_that_a_capped_tenant_has_a_free_slot(in_flight):
    attempts = [new_attempt(1, tenant_id=7, is_capped=True), new_attempt(2, tenant_id=8)]
    in_flight.add(attempts)

    in_flight.remove(attempts)

    assert [in_flight.take_tenants_below_caps() for _ in range(2)] == [{7}, set()]


def test_the_free_slots_of_several_capped_tenants_add_up(in_flight):
    for tenant in (7, 8):
        in_flight.note_tenants_below_caps({tenant})

    assert in_flight.take_tenants_below_caps() == {7, 8}


def test_a_failure_wakes_the_claimer_for_its_retry(in_flight):
    in_flight.add([attempt := new_attempt(), new_attempt(2)])
    attempt.outcome = UnsuccessfulEnding(id=1, fence_token=1, outcome=Outcome.FAILED)

    in_flight.remove(in_flight.all())

    assert not in_flight.times_out(lambda: False, timeout=0)


def test_the_steps_of_a_job_know_the_breaker_of_its_key():
    assert new_attempt(breaker="bank/7").context._breaker == "bank/7"


def test_a_job_with_a_slot_starts_even_if_it_expires_after_its_claim(in_flight, monkeypatch):
    in_flight.add([new_attempt(1), attempt := new_attempt(2, expires_in=10)])
    monkeypatch.setattr("django_pgjobs.worker.attempts.monotonic", lambda: 1e12)

    assert attempt.may_start


def test_one_exhausted_limit_withdraws_all_its_jobs_and_no_others(in_flight):
    gates = (["limit bank", "limit shop"], ["limit bank"], ["limit shop"], [])
    in_flight.add([new_attempt(number, gates=own) for number, own in enumerate(gates)])

    in_flight.withdraw({"limit bank", "limit mail"})

    assert [one.may_start for one in in_flight.all()] == [False, False, True, True]


def test_an_attempt_that_is_not_in_flight_frees_no_slot(in_flight, load):
    in_flight.add([new_attempt(1)])

    in_flight.free_slots([new_attempt(2)])
    in_flight.remove([new_attempt(3)])

    assert load.free == 1


def test_a_wake_up_lasts_until_the_claimer_has_waited_for_it(in_flight):
    in_flight.note_tenants_below_caps({0})
    in_flight.remove([])
    assert not in_flight.times_out(lambda: False, timeout=0)

    in_flight.wait_for(lambda: False, timeout=0)

    assert in_flight.times_out(lambda: False, timeout=0)


def test_only_an_express_attempt_goes_ahead_of_the_waiting_ones():
    first, second, express = map(new_attempt, (1, 2, 3))
    express.is_express = True

    add_waiting(waiting := deque([first]), [second, express])

    assert take_all(waiting) == [express, first, second]
