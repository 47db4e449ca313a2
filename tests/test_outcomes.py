"""Retry, Snooze and Cancel, with which a handler chooses its outcome."""

from __future__ import annotations

import pickle
from datetime import timedelta
from decimal import Decimal

import pytest

from django_pgjobs import Cancel, Retry, Snooze
from django_pgjobs.outcomes import Suspended, find_suspension

MINUTE = timedelta(minutes=1)


def test_an_outcome_keeps_what_it_was_given():
    assert (str(Retry("busy", delay=MINUTE)), Retry("busy", delay=MINUTE).delay) == (
        "busy",
        MINUTE,
    )
    assert (str(Retry()), Retry().delay) == ("", None)
    assert (str(Snooze(MINUTE)), Snooze(MINUTE).delay) == ("Snoozed for 0:01:00.", MINUTE)
    assert str(Cancel("not needed")) == "not needed"


@pytest.mark.parametrize(
    "make", [Snooze, lambda delay: Retry(delay=delay)], ids=["snooze", "retry"]
)
def test_a_delay_is_a_timedelta_of_zero_or_more(make):
    assert make(timedelta(0)).delay == timedelta(0)
    with pytest.raises(TypeError, match=r"delay .*timedelta.*True"):
        make(True)
    assert make(-MINUTE).delay == timedelta(0)


@pytest.mark.parametrize(
    "make", [Snooze, lambda delay: Retry(delay=delay)], ids=["snooze", "retry"]
)
def test_a_delay_above_a_century_is_rejected(make):
    assert make(timedelta(days=36_525)).delay.days == 36_525
    with pytest.raises(ValueError, match=r"delay .*36525"):
        make(timedelta.max)


@pytest.mark.parametrize("outcome", [Retry("busy", delay=MINUTE), Snooze(MINUTE), Cancel("no")])
def test_an_outcome_crosses_processes(outcome):
    copy = pickle.loads(pickle.dumps(outcome))  # noqa: S301

    assert (type(copy), str(copy), vars(copy)) == (type(outcome), str(outcome), vars(outcome))


def test_a_delay_may_be_any_number_of_seconds_or_text():
    assert {Snooze(delay).delay for delay in (60, 60.0, Decimal(60), "1 min")} == {MINUTE}


def test_a_delay_of_zero_overrides_one_in_the_reason():
    assert Retry(MINUTE, delay=0).delay == timedelta(0)


def test_a_subclass_may_have_a_number_as_its_reason(caplog):
    class Throttled(Retry):
        pass

    assert (Throttled("429").delay, caplog.messages) == (None, [])


def test_a_task_group_is_suspended_only_if_none_of_its_tasks_has_failed():
    first, second = Suspended("a", MINUTE), Suspended("b", MINUTE)
    inner = BaseExceptionGroup("", [first, second])

    assert find_suspension(BaseExceptionGroup("", [inner])) is first
    assert find_suspension(BaseExceptionGroup("", [inner, KeyError()])) is None
