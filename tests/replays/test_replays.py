"""A few generated workflows; ``make search NAME=replays`` runs many."""

from __future__ import annotations

import pytest

from tests.model.run import run_driver
from tests.replays.memory import run_in_memory
from tests.replays.programs import Program, Statement, draw_program
from tests.rig.packages import copy_release

DRIVER = "tests.replays.driver"
SEED = 1
PROGRAMS = [5, 30, 165, 906]

#: For each fault, a program with which it finds a bug of 90d97cfa, and a part of the report.
FOUND_BY = {
    "suspension": (906, "TypeError"),
    "open breaker": (594, "open breaker, at"),
    "replace": (5, "('cancelled', None)"),
    "cancellation of children": (5, "['a child']"),
    "deploy": (672, "(False, None)"),
    "slow sender": (672, "(False, None)"),
}

#: The same for the bugs of 0.15.
FOUND_IN_0_15_BY = {
    "rename": (672, "repeated steps"),
    "addition": (672, "steps out of order"),
    "late worker": (672, "(False, None)"),
    "erasure": (5, "status as a job:  dead"),
}


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_interrupted_workflows_take_the_same_path():
    report = run_driver(driver=DRIVER, seed=SEED, programs=PROGRAMS)

    if report["cases"]:
        pytest.fail("\n\n".join(report["cases"]), pytrace=False)
    assert set(report["faults"]) >= {"suspension", "crash", "shutdown", "cancellation"}
    assert set(report["faults"]) >= {*FOUND_BY, *FOUND_IN_0_15_BY, "removal", "patched rename"}


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_the_known_bugs_of_an_old_release_are_found(tmp_path):
    code = copy_release(tmp_path, "3188fa1a")

    cases = run_driver(code, DRIVER, seed=SEED, programs=[6, 12])["cases"]

    # A failed step ran again after the handler had gone past it.
    assert any("fails=" in case and "status as a job:  completed" in case for case in cases)
    # A wait until a date failed once that date had come.
    assert any("must not be negative" in case for case in cases)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize("fault", FOUND_BY)
def test_the_known_bugs_between_steps_and_other_features_are_found(tmp_path, fault):
    code = copy_release(tmp_path, "90d97cfa")
    program, sign = FOUND_BY[fault]

    (case,) = run_driver(code, DRIVER, seed=SEED, programs=[program], kinds=[fault])["cases"]

    assert sign in case


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize("fault", FOUND_IN_0_15_BY)
def test_the_known_bugs_of_deploys_late_workers_and_erasures_are_found(tmp_path, fault):
    code = copy_release(tmp_path, "d8f232e6")
    program, sign = FOUND_IN_0_15_BY[fault]

    report = run_driver(code, DRIVER, seed=SEED, programs=[program], kinds=[fault], singly=True)

    (case,) = report["cases"]
    assert sign in case


@pytest.mark.parametrize(
    ("template", "status", "effects"),
    [
        ("if True:\n{}\n{}", "completed", ["check.1", "transfer.1"]),
        ("try:\n{}\nexcept Declined:\n{}", "completed", ["check.1"]),
        ("try:\n{}\nfinally:\n{}", "dead", ["check.1"]),
    ],
)
def test_in_memory_a_failure_is_retried_unless_a_step_follows(template, status, effects):
    transfer = Statement("await run.step('transfer', atomic=True, fails=1)")
    check = Statement("await run.step('check', atomic=True)")

    world = run_in_memory(Program((Statement(template, ((transfer,), (check,))),), False))

    assert (world.status, world.effects) == (status, effects)


def test_a_seed_gives_the_same_programs():
    assert draw_program(3, 1) == draw_program(3, 1)
    assert draw_program(3, 1) != draw_program(4, 1)


@pytest.mark.parametrize(
    "part", ["except ", "finally", "if ", "for ", "gather", "sleep", "receive", "max_attempts"]
)
def test_the_short_run_has_every_construct(part):
    assert any(part in draw_program(SEED, number).source for number in PROGRAMS)
