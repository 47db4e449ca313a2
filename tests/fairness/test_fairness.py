"""Some trials that don't depend on speed; ``make search NAME=fairness`` runs them all."""

from __future__ import annotations

import pytest

from tests.fairness.run import player
from tests.fairness.trials import run_trial
from tests.releases.catalog import RELEASES, extract

SEED = 2


def broken(name, play):
    return [str(figure) for figure in run_trial(name, SEED, play) if not figure.holds]


@pytest.mark.slow
def test_limits_give_all_that_they_allow(tmp_path):
    with player(tmp_path) as play:
        assert broken("budget", play) + broken("bystanders", play) == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["budget", "two_limits", "costly_jobs", "priorities"])
def test_the_known_bugs_of_an_old_release_are_found(tmp_path, name):
    (release,) = [release for release in RELEASES if str(release) == "d72e901"]

    with player(tmp_path, extract(release, tmp_path / "code")) as play:
        assert broken(name, play)
