"""A workload: a site's declarations, its workers, and the jobs that arrive."""

from __future__ import annotations

import pickle
from dataclasses import dataclass, field, replace
from functools import cache
from math import inf
from pathlib import Path

from tests import ledger

#: The environment variable with the folder in which old workers run.
LAST_RELEASE = "PGJOBS_FAIRNESS_RELEASE"

PERIODS = {"per_second": 1, "per_minute": 60, "per_hour": 3600, "per_day": 86_400}


@dataclass(frozen=True)
class Rule:
    """A limit. ``by`` is "key", "tenant" or None, and ``period`` is one of ``PERIODS``."""

    name: str
    concurrency: float = inf
    rate: float = inf
    period: str = "per_second"
    by: str | None = None
    is_weighted: bool = False

    def gate_of(self, job):
        return self, self.by and getattr(job, self.by)

    def cost_of(self, job):
        return job.cost if self.is_weighted else 1


@dataclass(frozen=True)
class Kind:
    """A job's declaration. ``breaker`` has the options of one that each key gets."""

    rules: tuple[Rule, ...] = ()
    pool: str = "threads"
    options: dict = field(default_factory=dict)
    breaker: dict | None = None


@dataclass(frozen=True, eq=False)
class Job:
    """A job that arrives ``delay`` seconds after ``after`` others have started."""

    kind: str
    seconds: float = 0.0
    tenant: int = 0
    key: int = 0
    cost: int = 1
    priority: int = 0
    fails: bool = False
    after: int = 0
    delay: float = 0.0


@dataclass(frozen=True)
class Workload:
    """It ends after ``starts`` handler calls, or after ``patience`` seconds without one.

    Attributes:
        old_workers: How many of the workers run the last release.
        deploy_after: The number of starts after which a worker is stopped and replaced.
        caps: The concurrency cap of some tenants.
    """

    kinds: dict[str, Kind]
    jobs: list[Job]
    starts: int
    workers: int = 1
    slots: int = 10
    old_workers: int = 0
    deploy_after: float = inf
    caps: dict[int, int] = field(default_factory=dict)
    flags: tuple[str, ...] = ()
    patience: float = 30

    def with_rules(self, change):
        """Return a copy in which a function has changed each kind's limits."""
        kinds = {
            name: replace(kind, rules=tuple(change(kind.rules)))
            for name, kind in self.kinds.items()
        }
        return replace(self, kinds=kinds)

    def save(self, folder):
        Path(folder, "workload").write_bytes(pickle.dumps(self))


@cache
def load_workload():
    """Return the workload that this process takes part in."""
    return pickle.loads((ledger.folder() / "workload").read_bytes())  # noqa: S301


def about(random, seconds):
    """Return a run time that varies, so that jobs don't end in step."""
    return seconds * random.uniform(0.5, 1.5)
