"""Idle backoff of a worker."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.producer import waking
from django_pgjobs.worker.claim import idleness
from django_pgjobs.worker.claim.idleness import (
    IDLE_AFTER,
    MARK_EVERY,
    POLL_EVERY,
    POLL_ON_FOR,
    POLLS_AFTER_WAKE,
    IdleBackoff,
)

ONE, BOTH = frozenset({"default"}), frozenset({"default", "mail"})


@pytest.fixture
def clock(monkeypatch):
    """Return a clock that a test moves: a list of one time in seconds."""
    now = [1000.0]
    monkeypatch.setattr(idleness, "monotonic", lambda: now[0])
    return now


def test_a_worker_polls_often_until_it_may_sleep(clock):
    idle = IdleBackoff(timedelta(seconds=5))

    waits = [idle.next_wait(ONE) for _ in range(6)]

    assert waits == [POLL_EVERY] * 6


def test_a_worker_that_does_not_listen_polls_less_and_less_often(clock):
    idle = IdleBackoff(timedelta(seconds=0.1), listens=False)

    waits = [idle.next_wait(ONE) for _ in range(6)]

    assert waits == [0.01, 0.02, 0.04, 0.08, 0.1, 0.1]
    idle.note_work()
    assert idle.next_wait(ONE) == 0.01


def test_a_worker_that_does_not_listen_is_never_marked(clock):
    idle = IdleBackoff(timedelta(seconds=5), listens=False)

    clock[0] += 60
    idle.note_mark_unknown()

    assert not idle.should_mark(ONE)
    assert not idle.is_marked


def test_a_worker_marks_itself_idle_once_after_a_while(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    assert not idle.should_mark(ONE)

    clock[0] += IDLE_AFTER + 0.001
    assert idle.should_mark(ONE)
    idle.note_marked(ONE)

    assert not idle.should_mark(ONE)


def test_the_mark_is_refreshed_after_a_minute(clock):
    """Its row may have been dropped while the machine was suspended."""
    idle = IdleBackoff(timedelta(seconds=5))
    clock[0] += MARK_EVERY
    idle.note_marked(ONE)
    assert not idle.should_mark(ONE)

    clock[0] += MARK_EVERY

    assert idle.should_mark(ONE)
    idle.note_marked(ONE)
    assert not idle.should_mark(ONE)
    assert idle.next_wait(ONE) == 5.0


def test_the_mark_is_rewritten_when_its_queues_change(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    clock[0] += 1
    idle.note_marked(BOTH)

    assert idle.is_marked_for(ONE)
    idle.note_marked(BOTH - ONE)
    assert not idle.is_marked_for(ONE)
    assert idle.is_marked

    assert idle.should_mark(BOTH)
    assert not idle.should_mark(frozenset())


def test_polling_resumes_only_when_a_queue_is_added_to_the_mark(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(BOTH)
    clock[0] += POLL_ON_FOR

    idle.note_marked(ONE)
    assert idle.next_wait(ONE) == 5.0
    assert idle.next_wait(BOTH) == POLL_EVERY
    idle.note_marked(BOTH)
    assert idle.next_wait(BOTH) == POLL_EVERY


def test_after_an_error_the_mark_is_unknown(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_mark_unknown()
    clock[0] += IDLE_AFTER + 0.001

    assert idle.is_marked_for(ONE)
    assert idle.should_mark(ONE)
    idle.note_marked(frozenset())
    assert not idle.is_marked


def test_a_worker_woken_for_an_unmarked_queue_withdraws_again(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(ONE)

    idle.note_woken("default")
    assert not idle.is_marked_for(BOTH - ONE)
    idle.note_woken("mail")
    assert idle.is_marked_for(BOTH - ONE)


def test_polling_outlasts_the_producers_cache(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(ONE)
    began = clock[0]

    while idle.next_wait(ONE) == POLL_EVERY:
        clock[0] += POLL_EVERY

    assert clock[0] - began >= POLL_ON_FOR - POLL_EVERY > waking.AWAKE_CACHE_TTL


@pytest.mark.parametrize(("finds_work", "polls"), [(False, POLLS_AFTER_WAKE), (True, 0)])
def test_a_wake_up_that_finds_nothing_is_followed_by_a_few_polls(clock, finds_work, polls):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(ONE)
    clock[0] += 2 * POLL_ON_FOR

    idle.note_woken("default")
    if finds_work:
        idle.note_work()

    assert [idle.next_wait(ONE) for _ in range(polls + 1)] == [POLL_EVERY] * polls + [5]


def test_then_it_sleeps_up_to_the_poll_interval(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(ONE)

    clock[0] += POLL_ON_FOR

    assert idle.next_wait(ONE) == 5.0


def test_occasional_jobs_keep_the_mark(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(ONE)

    for _ in range(20):
        clock[0] += 0.5
        idle.note_work()

    assert not idle.should_withdraw()
    assert idle.is_marked


def test_a_worker_that_has_work_all_the_time_withdraws_its_mark(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_marked(ONE)
    clock[0] += 10

    idle.note_work()
    assert not idle.should_withdraw()
    for _ in range(40):
        clock[0] += 0.01
        idle.note_work()

    assert idle.should_withdraw()
    idle.note_marked(frozenset())
    assert not idle.is_marked
    assert not idle.should_withdraw()


def test_a_short_poll_interval_bounds_the_first_wait(clock):
    assert IdleBackoff(timedelta(milliseconds=2)).next_wait(ONE) == 0.002


def test_polling_resumes_when_a_lost_mark_is_written_again(clock):
    idle = IdleBackoff(timedelta(seconds=5))
    idle.note_mark_unknown()
    assert idle.is_marked
    assert not idle.is_marked_for(frozenset())

    idle.note_marked(ONE)

    assert idle.next_wait(ONE) == POLL_EVERY
