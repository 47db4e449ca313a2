"""When a circuit breaker changes its state."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.definitions.gates.breakers import due_change
from django_pgjobs.store.gates.breakers import BreakerState

MINUTE = timedelta(minutes=1)


def breaker_state(**values):
    defaults = {
        "name": "bank",
        "keyed_by": None,
        "state": "closed",
        "reason": "",
        "is_due": False,
        "failure_ratio": 0.5,
        "minimum": 4,
        "period": MINUTE,
        "cooldown": MINUTE,
        "probes": 2,
        "successes": 0,
        "failures": 0,
        "job_names": [],
        "changed_for": MINUTE,
        "retry_in": None,
    }
    return BreakerState(**{**defaults, **values})


@pytest.mark.parametrize(
    ("values", "state"),
    [
        ({}, None),
        ({"failures": 3}, None),
        ({"failures": 4}, "open"),
        ({"failures": 2, "successes": 2}, "open"),
        ({"failures": 2, "successes": 3}, None),
        ({"state": "open", "failures": 9}, None),
        ({"state": "open", "is_due": True}, "half_open"),
        ({"state": "half_open"}, None),
        ({"state": "half_open", "successes": 1}, None),
        ({"state": "half_open", "successes": 2}, "closed"),
        ({"state": "half_open", "successes": 2, "failures": 1}, "open"),
    ],
    ids=str,
)
def test_the_state_follows_the_outcomes(values, state):
    change = due_change(breaker_state(**values))

    assert (change.state if change else None) == state


def test_the_reason_reports_the_outcomes():
    change = due_change(breaker_state(failures=3, successes=1))

    assert change.reason == "3 of 4 attempts failed in 60 s."


@pytest.mark.parametrize(
    ("state", "pause"), [("closed", 5 * MINUTE), ("half_open", 5 * MINUTE), ("open", timedelta(0))]
)
def test_only_opening_starts_the_cooldown(state, pause):
    change = due_change(breaker_state(state=state, failures=4, is_due=True, cooldown=5 * MINUTE))

    assert (change.from_states, change.pause) == ([state], pause)
