"""Some trials that don't depend on speed; ``make search NAME=fairness`` runs them all."""

from __future__ import annotations

import pytest

from tests.fairness.run import player
from tests.fairness.trials import run_trial
from tests.rig.packages import copy_release

SEED = 2


def broken(name, play):
    return [str(figure) for figure in run_trial(name, SEED, play) if not figure.holds]


@pytest.mark.exhaustive
def test_limits_give_all_that_they_allow(tmp_path):
    with player(tmp_path) as play:
        assert broken("budget", play) + broken("bystanders", play) == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["budget", "two_limits", "costly_jobs", "priorities"])
def test_the_known_bugs_of_an_old_release_are_found(tmp_path, name):
    with player(tmp_path, copy_release(tmp_path / "code", "d72e901")) as play:
        assert broken(name, play)
