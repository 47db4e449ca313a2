"""Mutation testing: a scenario fails for every guard that is taken out."""

from __future__ import annotations

import pytest

from tests.fixtures.database import empty_rows

from .explorer import Explorer, Scenario, replaced_statements
from .mutants import MUTANTS
from .pauses import FUNCTION_PAUSES, mutated, replaced_functions
from .scenarios import (
    BY_NAME,
    END_A,
    END_FIRST,
    FOLLOW_BLINDLY,
    WAIT_BLINDLY,
    at_a_limit,
    in_a_group,
    nobody_waits_in_vain,
    one_inside,
    with_parents,
)

pytestmark = pytest.mark.slow

#: More than enough to hit the bug in any order of exploration.
MOST_SCHEDULES = 200

PAIRS = [(mutant, killer) for mutant in MUTANTS for killer in mutant.killers]
#: These test the scenarios, not the product, so the default run has only the first.
KILLERS = [
    pytest.param(
        mutant, killer, id=f"{mutant}-{killer}", marks=pytest.mark.exhaustive if n else ()
    )
    for n, (mutant, killer) in enumerate(PAIRS)
]
WITH_ORACLE = [mutant for mutant in MUTANTS if mutant.oracle]


@pytest.mark.exhaustive
@pytest.mark.parametrize(("mutant", "killer"), KILLERS)
def test_an_interleaving_shows_that_a_guard_is_gone(tables, conninfo, mutant, killer):
    explorer = Explorer(conninfo, mutations=mutant.changes)
    try:
        report = explorer.explore(BY_NAME[killer], limit=MOST_SCHEDULES, stop_at_failure=True)
    finally:
        explorer.close()

    assert report.failures, f"survived {report.schedules} schedules"


@pytest.mark.parametrize("mutant", WITH_ORACLE, ids=str)
def test_an_oracle_shows_that_a_guard_is_gone(connection, mutant):
    mutant.oracle(connection)
    empty_rows(connection)
    functions = {name: mutant.changes[name] for name in FUNCTION_PAUSES if name in mutant.changes}

    with (
        replaced_functions(connection, functions),
        replaced_statements(lambda name: mutated(name, mutant.changes.get(name, []))),
        pytest.raises(AssertionError),
    ):
        mutant.oracle(connection)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("prepare", "operations"),
    [
        (one_inside(at_a_limit), [END_FIRST, WAIT_BLINDLY]),
        (one_inside(in_a_group), [END_FIRST, WAIT_BLINDLY]),
        (with_parents, [END_A, FOLLOW_BLINDLY]),
    ],
    ids=["limit", "group", "job"],
)
def test_blocking_without_a_recheck_can_leave_a_job_blocked(tables, conninfo, prepare, operations):
    scenario = Scenario("", prepare, operations, nobody_waits_in_vain)
    explorer = Explorer(conninfo)
    try:
        report = explorer.explore(scenario, limit=MOST_SCHEDULES, stop_at_failure=True)
    finally:
        explorer.close()

    assert report.failures, f"survived {report.schedules} schedules"


def test_every_guard_that_a_mutant_removes_is_in_its_statement():
    for mutant in MUTANTS:
        for name in mutant.changes.keys() - FUNCTION_PAUSES.keys():
            assert mutated(name, mutant.changes[name]) != mutated(name, []), mutant.name


def test_every_mutant_has_a_scenario_or_an_oracle():
    assert [mutant.name for mutant in MUTANTS if not mutant.killers and not mutant.oracle] == []
