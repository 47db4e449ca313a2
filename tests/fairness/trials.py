"""All trials, by name."""

from __future__ import annotations

from random import Random

from tests.fairness import limit_trials, neighbor_trials

TRIALS = {trial.__name__: trial for trial in limit_trials.TRIALS + neighbor_trials.TRIALS}


def run_trial(name, seed, play):
    """Return a trial's figures. The same seed draws the same workloads."""
    return list(TRIALS[name](Random(f"{name} {seed}"), play))
