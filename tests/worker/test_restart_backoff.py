"""Backoff before a dead process is restarted."""

from __future__ import annotations

from random import Random

import pytest

from django_pgjobs.worker.outages import LONGEST_RESTART_PAUSE, pause_before_restart


def test_a_healthy_process_is_restarted_at_once():
    assert pause_before_restart(0, Random(1)) == 0


@pytest.mark.parametrize(
    ("failures", "ceiling"), [(1, 0.5), (2, 1), (4, 4), (10_000, LONGEST_RESTART_PAUSE)]
)
def test_each_failure_doubles_the_pause_up_to_the_longest(failures, ceiling):
    pauses = [pause_before_restart(failures, Random(seed)) for seed in range(50)]

    assert ceiling / 2 <= min(pauses) < max(pauses) <= ceiling
