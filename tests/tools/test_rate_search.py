"""How the benchmark ``sustained`` judges a run, and searches for the highest rate."""

from __future__ import annotations

import pytest

from benchmarks.rate_search import Run, Sample, Search, Verdict, has_fast_claims, is_held, judge


def minute(*, enqueued, claimed):
    return [Sample(second, enqueued * second, claimed * second) for second in range(1, 61)]


@pytest.mark.parametrize(
    ("enqueued", "claimed", "verdict"),
    [
        (1_000, 1_000, Verdict.HELD),
        (1_000, 990, Verdict.BACKLOG),
        (990, 990, Verdict.PRODUCER),
    ],
)
def test_a_rate_is_held_only_if_both_sides_keep_up(enqueued, claimed, verdict):
    assert judge(1_000, minute(enqueued=enqueued, claimed=claimed)) is verdict


def test_a_stall_at_the_end_is_no_growing_backlog():
    samples = [*minute(enqueued=1_000, claimed=1_000), Sample(61, 61_000, 60_000)]

    assert judge(1_000, samples) is Verdict.HELD


def test_a_very_short_run_hides_no_shortfall():
    assert judge(1_000, [Sample(1.5, 1_300, 1_300)]) is Verdict.PRODUCER


def search_on(*, short_limit, long_limit, runs):
    """Return a search on a machine whose claims take 50 ms at 2,000 jobs per second."""

    def measure(rate, seconds):
        runs.append(seconds)
        limit = long_limit if seconds == 60 else short_limit
        verdict = Verdict.HELD if rate <= limit else Verdict.BACKLOG
        return Run(rate=rate, seconds=seconds, verdict=verdict, claim_p99_ms=rate / 40)

    return Search(measure, first_rate=5_000, short=6, long=60)


@pytest.mark.parametrize(
    ("short_limit", "long_limit"), [(3_300, 3_300), (3_300, 2_800), (12_000, 12_000)]
)
def test_both_rates_come_from_long_runs_near_the_limits(short_limit, long_limit):
    search = search_on(short_limit=short_limit, long_limit=long_limit, runs=[])

    held = search.find(is_held, probes=6, confirmations=3, step=0.88)
    fast = search.find(has_fast_claims, probes=4, confirmations=2, step=0.7)

    assert held.seconds == fast.seconds == 60
    assert 0.85 * long_limit <= held.rate <= long_limit
    assert 1_700 <= fast.rate < 2_000


@pytest.mark.parametrize(("short_limit", "long_runs"), [(0, 0), (3_300, 3)])
def test_the_search_ends_without_a_result_if_nothing_is_confirmed(short_limit, long_runs):
    runs = []
    search = search_on(short_limit=short_limit, long_limit=0, runs=runs)

    assert search.find(is_held, probes=6, confirmations=3, step=0.88) is None
    assert runs == [6] * 6 + [60] * long_runs
