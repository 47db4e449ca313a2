"""A short run of the model; ``make search NAME=model`` makes long ones."""

from __future__ import annotations

import pytest

from tests.model.cases import describe, shorten
from tests.model.run import passed_by, run_driver, shortened
from tests.rig.packages import copy_release

SEED = 1


@pytest.mark.exhaustive
@pytest.mark.timeout(600)
def test_a_few_games_agree_with_the_model():
    report = run_driver(seed=SEED, games=list(range(9, 19)))

    assert [describe(case) for case in report["cases"]] == []
    assert "attempt succeed" in report["events"]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_package_agrees_with_the_model():
    report = run_driver(seed=SEED, games=[*range(1, 9), 66, 67, *range(81, 85)])

    for case in shortened(report["cases"][:1]):
        pytest.fail(describe(case), pytrace=False)
    # Games in which nothing happens would agree too.
    assert set(report["events"]) >= {
        *("enqueue found", "enqueue replaced", "attempt fail", "attempt succeed"),
        *("redrive redriven", "redrive conflicting", "redrive skipped", "cancel cancelled"),
    }


@pytest.mark.exhaustive
@pytest.mark.timeout(600)
def test_overridden_limits_agree_with_the_model():
    report = run_driver(seed=SEED, games=[*range(51, 61), *range(151, 154)])

    assert [describe(case) for case in report["cases"]] == []
    assert set(report["events"]) >= {"override admitted", "override blocked"}


@pytest.mark.exhaustive
@pytest.mark.timeout(600)
def test_restarts_agree_with_the_model():
    report = run_driver(seed=SEED, games=[*range(31, 41), *range(131, 141)])

    assert [describe(case) for case in report["cases"]] == []
    keys = ("unique_by", "unique_for", "unique_key")
    assert set(report["events"]) >= {f"restart with {key}, cancelled" for key in keys}


@pytest.mark.exhaustive
def test_rare_games_agree_too():
    """A fallback is redriven beside a duplicate, and a retry that is due is postponed."""
    assert run_driver(seed=4, games=[46, 72])["cases"] == []
    # The successor of a job that runs under a former name is erased.
    assert run_driver(seed=1, games=[398])["cases"] == []
    # Two workers prepare one statement, and a job with a dependent fails after its expiry.
    assert run_driver(seed=79, games=[1, 89])["cases"] == []


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_bugs_that_the_next_release_fixed_are_found_in_an_old_one(tmp_path):
    old, fixed = (copy_release(tmp_path / name, name) for name in ("9d67a33", "3188fa1"))

    cases = passed_by(fixed, run_driver(old, seed=SEED, games=list(range(1, 31)))["cases"])

    assert {case["subject"] for case in cases} >= {"the result of redrive", "pgjobs_why's advice"}


def test_a_case_is_shortened_to_the_calls_and_options_that_matter():
    enqueues = [("enqueue", {"amount": name, "delay": 1, "tenant": 7}) for name in range(1, 9)]

    def still_fails(calls):
        return any(one.get("amount") == 3 and "delay" in one for _, one in calls)

    assert shorten([*enqueues, ("finish", {"job": 5})], still_fails) == [
        ("enqueue", {"amount": 3, "delay": 1}),
        ("enqueue", {"amount": 5}),
        ("finish", {"job": 5}),
    ]
