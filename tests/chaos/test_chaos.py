"""A short run of chaos; ``make search NAME=chaos`` makes long ones."""

from __future__ import annotations

import pytest

from tests.chaos.acts import ACTS
from tests.chaos.faults import FAILOVER, KINDS, PAUSE, UPGRADE, schedule
from tests.chaos.run import run_chaos, run_kills, run_zombies
from tests.chaos.steps import run_step_kills

SECONDS = 10.0

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_no_guarantee_is_broken(tmp_path):
    verdict = run_chaos(tmp_path, schedule(1, SECONDS), seed=1, seconds=SECONDS)

    print(verdict.figures)
    assert verdict.problems == []
    assert verdict.figures["attempts that did not succeed"]["lost"] > 0


def test_workers_that_have_lost_their_jobs_are_fenced_off(tmp_path):
    verdict = run_zombies(tmp_path)

    assert verdict.problems == []
    # Otherwise the run would not test fencing.
    assert verdict.figures["jobs whose handlers came to their end more than once"] > 0


@pytest.mark.exhaustive
def test_workers_without_a_fencing_check_are_detected(tmp_path):
    verdict = run_zombies(tmp_path, mutant="unfenced")

    broken = {problem.split()[0] for problem in verdict.problems}
    assert "I13" in broken


@pytest.mark.parametrize(
    ("jobs", "gated"),
    [pytest.param(2_000, False, marks=pytest.mark.exhaustive), (900, True)],
    ids=["plain", "gated"],
)
def test_killed_workers_lose_nothing(tmp_path, jobs, gated):
    verdict = run_kills(tmp_path, jobs=jobs, kills=5, gated=gated)

    print(verdict.figures)
    assert verdict.problems == []
    assert verdict.figures["attempts that did not succeed"]["lost"] > 0


@pytest.mark.exhaustive
def test_killed_workers_apply_each_atomic_step_once(tmp_path):
    verdict = run_step_kills(tmp_path, workflows=200, kills=3, milliseconds=100)

    print(verdict.figures)
    assert verdict.problems == []
    assert verdict.figures["attempts lost"] > 0


def test_a_seed_gives_the_same_faults():
    assert schedule(3, 60.0) == schedule(3, 60.0)
    assert schedule(3, 60.0) != schedule(4, 60.0)


def test_a_long_run_has_faults_of_every_kind():
    hand = sum(kind.cards for kind in KINDS.values())

    faults = schedule(1, hand * PAUSE[1] * 2)

    assert {fault.kind for fault in faults} == set(KINDS) == set(ACTS) - {FAILOVER, UPGRADE}
