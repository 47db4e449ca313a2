"""The seeded plan: waves of handlers that run together and get the same kind of interruption."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import cycle, islice
from random import Random

#: Handlers per wave. Replacing a killed process costs more than the rest of a wave.
WAVE = {"threads": 22, "async": 16, "processes": 2}

#: The waves of one worker. An overdue handler ignores its timeout until the grace period is over.
KINDS = [*["timeout"] * 3, "force", "timeout", "lost", "timeout", "overdue", "timeout", "shutdown"]

SHAPES = {
    "threads": ["plain", "atomic", "chunk", "step", "coroutine"],
    "async": ["coroutine", "async_chunk", "async_step"],
    "processes": ["plain", "atomic", "step", "coroutine"],
}

#: What a handler may do about each kind. One that persists catches everything, and must be halted.
REACTIONS = {
    "timeout": ["raise", "raise", "swallow", "swallow", "wrap", "snooze", "keep"],
    "overdue": ["ignore", "persist"],
    "force": ["raise", "swallow", "wrap", "ignore"],
    "lost": ["raise", "obey", "obey", "ignore", "persist"],
    "shutdown": ["raise", "raise", "raise", "ignore"],
}


@dataclass(frozen=True)
class Case:
    """One interruption. ``seed`` chooses the handler's actions and when they begin."""

    kind: str
    pool: str
    shape: str
    reaction: str
    seed: int

    @property
    def has_timeout(self):
        return self.kind in {"timeout", "overdue"}


def waves(count, seed, kinds):
    """Yield lists of cases, ``count`` in all."""
    random = Random(seed)
    choose = random.choice
    cases = (
        Case(kind, pool, choose(SHAPES[pool]), choose(REACTIONS[kind]), random.getrandbits(48))
        for kind in cycle(kinds)
        for pool, size in WAVE.items()
        for _ in range(size)
    )
    wanted = islice(cases, count)
    while wave := list(islice(wanted, sum(WAVE.values()))):
        yield wave
