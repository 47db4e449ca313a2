"""A short run of random combinations; ``make search NAME=combinations`` makes long ones."""

from __future__ import annotations

import pytest

from tests.combinations.plan import Event, draw_scenario
from tests.combinations.report import count_events, describe, find_violations
from tests.combinations.run import play
from tests.rig.packages import copy_release

SEED = 1
#: The last one is the first that stops a worker.
SCENARIOS = [*range(1, 19), 34]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_random_combinations_keep_the_promises(tmp_path):
    lines = play(tmp_path, SEED, SCENARIOS)

    violations = find_violations(lines)

    if violations:
        pytest.fail(f"{describe(violations, SEED)}\nLedger and logs: {tmp_path}", pytrace=False)
    # A run in which nothing happens would keep every promise.
    assert {"completed", "cancelled", "failed", "snoozed", "backdate"} <= set(count_events(lines))
    assert {"stepped", "output", "exhausted"} <= {line["event"] for line in lines}


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_the_known_bugs_of_an_old_release_are_found(tmp_path):
    code = copy_release(tmp_path / "code", "83bd9a3")

    lines = play(tmp_path / "run", SEED, range(1, 101), code)

    assert {violation.promise.__name__ for violation in find_violations(lines)} >= {
        "one_hook_for_each_unsuccessful_end",
        "replace_adds_no_job_beside_a_waiting_one",
        "reports_agree_with_stored_rows",
    }


def test_a_seed_gives_the_same_scenarios():
    assert draw_scenario(3, 1) == draw_scenario(3, 1)
    assert draw_scenario(3, 1) != draw_scenario(4, 1)


def test_the_short_run_has_every_event():
    steps = [step for number in SCENARIOS for step in draw_scenario(SEED, number).steps]

    assert {step.name for step in steps if isinstance(step, Event)} == {
        *("pause", "release", "drain", "cancel", "cancel_running", "redrive"),
        *("retention", "kill_worker", "stop_worker", "await_start"),
    }
