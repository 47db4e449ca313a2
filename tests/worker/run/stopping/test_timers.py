"""The attempts of a slot share a timer, and each still gets its own timeout."""

from __future__ import annotations

import threading
from datetime import timedelta
from functools import partial
from queue import SimpleQueue
from time import monotonic

import pytest

from django_pgjobs.handler.timeouts import TimeoutExtension
from django_pgjobs.worker.run.stopping.deadlines import Alarm, SlotTimer
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.attempts import attempt_of
from tests.worker.watches import ManualWatch, watch

__all__ = ["watch"]


def catch_up(watch):
    """Wait until the alarms that are due have rung."""
    has_rung = threading.Event()
    watch.add(monotonic(), Alarm(has_rung.set))
    assert has_rung.wait(PATIENCE)


def hold(watch):
    """Keep further alarms from ringing until the returned event is set."""
    watch.add(0, Alarm((gate := threading.Event()).wait))
    return gate


@pytest.mark.parametrize("earlier", [0, 3600])
def test_an_attempt_times_out_after_one_that_ended_in_time(watch, earlier):
    overdue, gate = SimpleQueue(), hold(watch)
    timer = SlotTimer(watch, 0, overdue.put)
    timer.start(attempt_of(), earlier)
    assert timer.stop()
    gate.set()
    catch_up(watch)

    timer.start(second := attempt_of(), 0)

    assert overdue.get(timeout=PATIENCE) is second


def test_an_attempt_does_not_get_the_timeout_of_the_one_before(watch):
    timer, gate = SlotTimer(watch, 0, print), hold(watch)
    timer.start(attempt_of(), 0)
    timer.stop()

    with timer.start(attempt_of(), 3600) as deadline:
        gate.set()
        catch_up(watch)

    assert not deadline.has_expired


def test_a_timer_that_has_fired_serves_no_other_attempt(watch):
    timer = SlotTimer(watch, 3600, print)
    timer.start(attempt_of(), 0)
    catch_up(watch)

    assert not timer.stop()


def test_progress_postpones_the_timeout(watch):
    timer, attempt = SlotTimer(watch, 3600, print), attempt_of()
    attempt.context._timeout_extension = TimeoutExtension(0)
    attempt.context._timeout_extension.seconds = 3600

    timer.start(attempt, 0)
    catch_up(watch)

    assert timer.stop()


@pytest.mark.parametrize(
    ("minutes", "has_returned", "is_overdue"),
    [(45, False, False), (75, False, True), (75, True, False)],
)
def test_an_attempt_is_overdue_if_it_outlasts_the_grace_period(minutes, has_returned, is_overdue):
    watch, overdue = ManualWatch(), []
    timer = SlotTimer(watch, 3600, overdue.append)
    timer.start(attempt_of(), 0)
    watch.ring(within=timedelta(0))
    if has_returned:
        timer.stop()

    watch.ring(within=timedelta(minutes=minutes))

    assert bool(overdue) is is_overdue


def test_a_hung_timer_thread_is_detected(watch):
    detector, gate = watch.stall_detector(timedelta(0)), hold(watch)
    try:
        wait_until(detector.has_stalled, "the hang is detected")
    finally:
        gate.set()


def test_an_alarm_rings_once_and_only_at_its_latest_time(watch):
    rung, gate = [], hold(watch)
    moved, dropped, kept = (
        Alarm(partial(rung.append, name)) for name in ("moved", "dropped", "kept")
    )
    watch.add(1, Alarm(lambda: watch.add(monotonic() + 3600, moved)))
    for alarm in (moved, dropped, kept):
        watch.add(2, alarm)
    watch.drop(dropped)

    gate.set()
    catch_up(watch)
    catch_up(watch)

    assert rung == ["kept"]
