"""A bounded search for the highest rate that meets a goal, and the verdict on a run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

CLAIM_GOAL_MS: Final = 50

#: A run keeps up if, at some time in its last fifth, it is at most this many seconds behind.
#: An overload only falls further behind, whereas a worker that stalls for a moment catches up.
_BEHIND: Final = 0.25

#: Rates are multiples of this.
_GRAIN: Final = 50

#: The short runs end when the highest pass is within this share of the lowest failure.
_PRECISION: Final = 0.05


class Verdict(StrEnum):
    """What became of a rate."""

    HELD = "held"
    BACKLOG = "backlog grows"
    PRODUCER = "producer too slow"


class Sample(NamedTuple):
    """The jobs enqueued and claimed in the first ``seconds`` of a run."""

    seconds: float
    enqueued: int
    claimed: int


def judge(rate: int, samples: Sequence[Sample]) -> Verdict:
    """Return whether both the worker and the producer kept up with a rate."""
    seconds = samples[-1].seconds
    last_fifth = [sample for sample in samples if sample.seconds >= 0.8 * seconds]
    # In a very short run, the whole allowance would hide a large shortfall.
    allowed = rate * min(_BEHIND, seconds / 20)
    if all(sample.enqueued - sample.claimed > allowed for sample in last_fifth):
        return Verdict.BACKLOG
    if all(rate * sample.seconds - sample.enqueued > allowed for sample in last_fifth):
        return Verdict.PRODUCER
    return Verdict.HELD


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The result of one rate.

    Attributes:
        figures: for the report.
        cpu_us: microseconds per job, of each process that could be measured.
    """

    rate: int
    seconds: float
    verdict: Verdict
    claim_p99_ms: float | None
    figures: dict[str, float | None] = field(default_factory=dict)
    cpu_us: dict[str, float] = field(default_factory=dict)


def is_held(run: Run) -> bool:
    """Return whether the rate was offered, and the backlog didn't grow."""
    return run.verdict is Verdict.HELD


def has_fast_claims(run: Run) -> bool:
    """Return whether the rate was held with a claim p99 below the goal."""
    return is_held(run) and run.claim_p99_ms is not None and run.claim_p99_ms < CLAIM_GOAL_MS


class Search:
    """Short runs bisect the rate, and a long run confirms it. Later goals reuse earlier runs."""

    def __init__(
        self, measure: Callable[[int, float], Run], *, first_rate: int, short: float, long: float
    ) -> None:
        self._measure = measure
        self._first_rate = first_rate
        self._short = short
        self._long = long
        self._probes: list[Run] = []
        self.confirmations: list[Run] = []

    def find(
        self, goal: Callable[[Run], bool], *, probes: int, confirmations: int, step: float
    ) -> Run | None:
        """Return the fastest long run that met the goal, or None if none did.

        Args:
            goal: whether a run passes.
            probes: the most short runs to add.
            confirmations: the most long runs to add.
            step: the share of its rate that is tried after a long run fails.
        """
        rate = self._bisect(goal, probes)
        for _ in range(confirmations):
            if not rate or any(goal(run) and run.rate >= rate for run in self.confirmations):
                break
            run = self._measure(rate, self._long)
            self.confirmations.append(run)
            if not goal(run):
                rate = _round_down(rate * step)
        return max(filter(goal, self.confirmations), key=lambda run: run.rate, default=None)

    def _bisect(self, goal: Callable[[Run], bool], probes: int) -> int:
        for _ in range(probes):
            passed, failed = self._bracket(goal)
            if failed is None:
                rate = 2 * passed or self._first_rate
            elif failed - passed <= max(_GRAIN, failed * _PRECISION):
                break
            else:
                rate = _round_down((passed + failed) / 2)
            self._probes.append(self._measure(rate, self._short))
        return self._bracket(goal)[0]

    def _bracket(self, goal: Callable[[Run], bool]) -> tuple[int, int | None]:
        """Return the highest rate that passed below the lowest that failed, and that one."""
        runs = [*self._probes, *self.confirmations]
        failed = min((run.rate for run in runs if not goal(run)), default=None)
        passed = [run.rate for run in runs if failed is None or run.rate < failed]
        return max(passed, default=0), failed


def _round_down(rate: float) -> int:
    return int(rate // _GRAIN) * _GRAIN
