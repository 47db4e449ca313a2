"""``advance()`` moves the clock of a workflow, so its waits end on the right days."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta

import freezegun
import pytest
import time_machine
from django.utils import timezone

from django_pgjobs import JobContext
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db

DAY = timedelta(days=1)
NOON = datetime(2031, 5, 4, 12, tzinfo=UTC)

CLOCKS = {
    "real": nullcontext,
    "time-machine": lambda: time_machine.travel(NOON, tick=False),
    "freezegun": lambda: freezegun.freeze_time(NOON, ignore=["_pytest.timing"]),
}


@pytest.fixture(params=CLOCKS)
def any_clock(request):
    with CLOCKS[request.param]():
        yield


def days_of(events, pass_a_day=lambda: advance(DAY)):
    """Let twelve days pass, and return the day of each item that was added to ``events``."""
    days = []
    for day in range(12):
        run_jobs()
        days += [day] * (len(events) - len(days))
        pass_a_day()
    return days


@pytest.fixture
def tries():
    return []


@pytest.fixture
def dun(declare, tries):
    @declare
    def dun(context: JobContext, start: datetime) -> None:
        for day in (1, 3, 7):
            context.receive(f"paid-{day}", timeout=start + day * DAY)
            context.step(f"try-{day}", lambda: tries.append(timezone.now()))

    return dun


def test_fixed_deadlines_count_from_their_start(any_clock, dun, tries):
    start = timezone.now()
    dun.enqueue(start)

    assert days_of(tries) == [1, 3, 7]
    assert [(moment - start).days for moment in tries] == [1, 3, 7]
    assert timezone.now() - start < DAY


@pytest.mark.parametrize(
    "deadline",
    [lambda: 2 * DAY, lambda: timezone.now() + 2 * DAY, lambda: datetime.now(UTC) + 2 * DAY],
    ids=["duration", "timezone.now", "datetime.now"],
)
def test_other_deadlines_count_from_the_wait(any_clock, declare, tries, deadline):
    @declare
    def remind(context: JobContext) -> None:
        for number in range(3):
            context.sleep(f"pause-{number}", deadline())
            context.step(f"remind-{number}", lambda: tries.append(1))

    remind.enqueue()

    assert days_of(tries) == [2, 4, 6]


def test_a_later_workflow_has_its_own_clock(dun, tries):
    dun.enqueue(timezone.now() + 100 * DAY)
    run_jobs()
    advance(5 * DAY)

    dun.enqueue(timezone.now())

    assert days_of(tries) == [1, 3, 7]


def test_children_share_the_clock(declare, dun, tries):
    moments = []

    @declare
    def note() -> None:
        moments.append(timezone.now())

    @declare
    def bill(context: JobContext, start: datetime) -> None:
        context.sleep("grace", 2 * DAY)
        context.step("dun", lambda: dun.enqueue(timezone.now()).id)
        context.step("note", lambda: note.using(at=start + 4 * DAY).enqueue().id)

    start = timezone.now()
    bill.enqueue(start)

    assert days_of(tries) == [3, 5, 9]
    assert [(moment - start).days for moment in moments] == [4]


def test_a_child_expires_at_its_fixed_time(declare):
    @declare
    def offer() -> None:
        pass

    @declare
    def sell(context: JobContext, start: datetime) -> None:
        context.sleep("think", 2 * DAY)
        offer.using(expires=start + 3 * DAY).enqueue()

    sell.enqueue(timezone.now())
    run_jobs()
    advance(2 * DAY)
    run_jobs(sell)
    advance(2 * DAY)

    assert run_jobs() == []


def test_a_plain_job_keeps_the_real_clock(declare, tries):
    @declare
    def note() -> None:
        tries.append(timezone.now())

    note.using(delay=DAY).enqueue()
    advance(DAY)
    run_jobs()

    assert tries[0] <= timezone.now()


def test_a_day_passes_once_if_the_test_moves_its_clock_too(dun, tries):
    with time_machine.travel(NOON, tick=False) as clock:
        dun.enqueue(NOON)
        days = days_of(tries, lambda: (clock.shift(DAY), advance(DAY)))

    assert days == [1, 3, 7]
    assert tries == [NOON + day * DAY for day in days]


def test_without_time_machine_only_a_fixed_time_is_refused(monkeypatch, declare, dun, tries):
    @declare
    def nap(context: JobContext) -> None:
        context.sleep("first", DAY)
        context.sleep("second", DAY)
        tries.append(1)

    monkeypatch.setitem(sys.modules, "time_machine", None)
    nap.enqueue()
    assert days_of(tries) == [2]

    dun.enqueue(timezone.now())
    with pytest.raises(ModuleNotFoundError, match="time-machine"):
        days_of(tries)
