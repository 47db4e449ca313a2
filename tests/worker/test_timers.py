"""The attempts of a slot share a timer, and each still gets its own timeout."""

from __future__ import annotations

import threading
from queue import SimpleQueue
from time import monotonic

import pytest

from django_pgjobs.worker.run.stopping.deadlines import Alarm, SlotTimer
from tests.fix_workers import PATIENCE
from tests.worker import test_deadlines
from tests.worker.test_execution import attempt_of

watch = test_deadlines.watch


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

    assert not deadline.has_passed


def test_a_timer_that_has_fired_serves_no_other_attempt(watch):
    timer = SlotTimer(watch, 3600, print)
    timer.start(attempt_of(), 0)
    catch_up(watch)

    assert not timer.stop()
