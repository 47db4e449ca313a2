"""Statements for circuit breakers: their states, the jobs they block, and outcome counts.

A breaker is *closed* while its service works. It *opens* when too many jobs fail, and then blocks
them. After a cooldown it is *half-open*, and lets probes through in *rounds*.

A *declared* breaker is one that the code names. If it is *keyed*, each key, such as a host, has a
breaker with its own state. A key gets a row only after one of its jobs has failed, and is
*watched* from then on: its successes are counted too. The declared breaker of those keys stays
closed, unless an operator opens it, which blocks the jobs of all its keys.

When a webhook's receiver answers 429, the breaker *paces* the events: it stays half-open, and
adjusts the size of each round to what the receiver accepts. A breaker's *streak* is the set of
jobs that have failed since its last success.

In the names of the statements, a *held* job is a blocked one, a *holder* is the breaker that
blocks it, and to *release* a job is to unblock it.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ..execute import Executor, JobId, WorkerId, fetch_rows, fetch_values

#: Why a breaker is half-open if it paces webhooks. It is stored and compared, so it can't change.
PACING_REASON: Final = "The receiver answered 429, so events are sent as fast as it accepts them."


@dataclass(frozen=True, slots=True, kw_only=True)
class DeclaredBreaker:
    """A circuit breaker as declared in code; see ``django_pgjobs.Breaker``."""

    name: str
    job_names: Sequence[str]
    failure_ratio: float
    minimum: int
    period: timedelta
    cooldown: timedelta
    probes: int


@dataclass(frozen=True, slots=True)
class BreakerState:
    """The state of a breaker, and the recent outcomes of its jobs.

    Attributes:
        keyed_by: the declared breaker, if this is one of its keys.
        is_due: whether it is time to send probes.
        successes: the count since the last state change; if closed, only within its period.
        failures: counted in the same way.
        changed_for: the time since it opened or closed. Probing does not reset it.
        retry_in: the time until it lets probes through; None if it will not do so by itself.
        streak: how many different jobs have failed since its last success or change of state.
        failing_for: how long the outage has lasted, including the streak that revealed it.
        failed_probes: how many rounds of probes have failed since it was last closed.
    """

    name: str
    keyed_by: str | None
    state: str
    reason: str
    job_names: Sequence[str]
    is_due: bool
    failure_ratio: float
    minimum: int
    period: timedelta
    cooldown: timedelta
    probes: int
    successes: int
    failures: int
    changed_for: timedelta
    retry_in: timedelta | None
    streak: int = 0
    failing_for: timedelta | None = None
    failed_probes: int = 0

    @property
    def is_pacing(self) -> bool:
        """Whether it lets webhooks through at the rate that their receiver allows."""
        return self.state == "half_open" and self.reason == PACING_REASON


@dataclass(frozen=True, slots=True, kw_only=True)
class BreakerChange:
    """A change of a breaker's state.

    Attributes:
        from_states: the change only applies if the breaker is in one of these states.
        state: the new state.
        reason: a human-readable explanation.
        changed_by: who made the change; empty if job outcomes caused it.
        pause: the time until probes are let through; None for never.
    """

    name: str
    from_states: Sequence[str]
    state: str
    reason: str
    changed_by: str = ""
    pause: timedelta | None = None


@dataclass(frozen=True, slots=True)
class WatchedJob:
    """A claimed job whose key is watched, or whose declared breaker isn't closed.

    Attributes:
        is_watched: its key has a row, because one of the key's jobs has failed recently.
        is_held: it must be blocked, because one of its two breakers isn't closed and it is no
            probe.
        is_probing_all: an operator has opened the declared breaker, and this job is one of its
            probes. The job's outcome then counts for that breaker too, not only for its key's.
        is_open: its key's breaker isn't closed, even if the job is a probe.
    """

    id: JobId
    is_watched: bool
    is_held: bool
    is_probing_all: bool
    is_open: bool = False


@dataclass(frozen=True, slots=True)
class Outcomes:
    """The outcome counts of a ``subject``, which names a breaker or a job with a retry budget.

    For a retry budget, ``failures`` counts the retries that are coming.
    """

    subject: str
    successes: int
    failures: int


@dataclass(frozen=True, slots=True)
class PacedRound:
    """The webhook events that a pacing breaker lets through in one second.

    Attributes:
        size: how many events it lets through.
        may_close: whether it has paced for a whole cooldown, and the receiver is accepting events.
        is_below_limit: whether the receiver has accepted every event of the last few seconds.
    """

    size: int
    may_close: bool
    is_below_limit: bool


def declare_breakers(
    connection: Executor, breakers: Sequence[DeclaredBreaker], *, known: Iterable[str]
) -> list[str]:
    """Store the declared breakers. Return the names of those that were locked, to try again.

    ``known`` has the name of every job that this process declares, with or without a breaker. Any
    other job keeps the breaker that is stored for it.
    """
    rows = sorted(breakers, key=lambda breaker: breaker.name)
    params = {
        "names": [row.name for row in rows],
        "job_lists": [json.dumps(sorted(row.job_names)) for row in rows],
        "failure_ratios": [float(row.failure_ratio) for row in rows],
        "minimums": [row.minimum for row in rows],
        "periods": [row.period for row in rows],
        "cooldowns": [row.cooldown for row in rows],
        "probes": [row.probes for row in rows],
        "known": list(known),
    }
    return fetch_values(connection, "breakers/declare_breakers", params)


def read_breakers(connection: Executor, *, now: datetime | None = None) -> list[BreakerState]:
    """Return the state of each breaker."""
    return fetch_rows(connection, "breakers/read_breakers", {"now": now}, BreakerState)


def change_breaker(
    connection: Executor, change: BreakerChange, *, now: datetime | None = None
) -> bool:
    """Change a breaker's state; return whether the change was applied."""
    params = {
        "name": change.name,
        "from_states": list(change.from_states),
        "state": change.state,
        "reason": change.reason,
        "changed_by": change.changed_by,
        "pause": change.pause,
        "now": now,
    }
    return bool(fetch_values(connection, "breakers/change_breaker", params))


def list_holders(connection: Executor) -> list[str]:
    """Return the names of the breakers at which jobs are blocked."""
    return fetch_values(connection, "breakers/list_holders", {})


def start_probes(connection: Executor, *, name: str, patience: timedelta = timedelta(0)) -> int:
    """Start a half-open breaker's next round of probes. Return how many jobs to unblock for it.

    That is 0 if no round is due. A round that is due waits up to ``patience`` for the previous
    round's probes to finish.
    """
    params = {"name": name, "patience": patience}
    return sum(fetch_values(connection, "breakers/start_probes", params))


def start_paced_round(connection: Executor, *, name: str) -> PacedRound | None:
    """Return the round of a pacing breaker that is due now, if any."""
    params = {"name": name, "reason": PACING_REASON}
    rounds = fetch_rows(connection, "breakers/start_paced_round", params, PacedRound)
    return rounds[0] if rounds else None


def release_probes(connection: Executor, *, breaker: str, limit: int) -> list[str]:
    """Unblock up to ``limit`` jobs as probes, and return the queue of each.

    Jobs with the fewest claims come first, so that one job that always fails can't keep the
    breaker open.
    """
    params = {"breaker": breaker, "limit": limit}
    return fetch_values(connection, "breakers/release_probes", params)


def release_newest_probes(connection: Executor, *, breaker: str, limit: int) -> list[str]:
    """Like ``release_probes``, but only the newest of the jobs with the fewest claims."""
    params = {"breaker": breaker, "limit": limit}
    return fetch_values(connection, "breakers/release_newest_probes", params)


def release_url_probes(
    connection: Executor, *, breaker: str, limit: int, newest: bool = False
) -> list[str]:
    """Like ``release_probes``, for a host whose webhook URLs have their own breakers.

    It prefers the jobs of the URL that has gone longest without a failure, so that one broken URL
    doesn't keep a host blocked that has recovered. With ``newest``, it picks each URL's job as
    ``release_newest_probes`` does.
    """
    params = {"breaker": breaker, "limit": limit, "newest": newest}
    return fetch_values(connection, "breakers/release_url_probes", params)


def release_held_jobs(connection: Executor, *, breaker: str, limit: int) -> list[str]:
    """Unblock up to ``limit`` jobs that a breaker has blocked, and return the queue of each."""
    params = {"breaker": breaker, "limit": limit}
    return fetch_values(connection, "breakers/release_held_jobs", params)


def prune_outcomes(connection: Executor, *, kept: timedelta, limit: int) -> int:
    """Delete the outcome counts that are older than ``kept``, and return how many."""
    params = {"kept": kept, "limit": limit}
    return len(fetch_values(connection, "breakers/prune_outcomes", params))


def check_breakers(
    connection: Executor, breakers: Mapping[JobId, str], declared: Mapping[JobId, str]
) -> list[WatchedJob]:
    """Look up the keyed breakers of claimed jobs. A job that isn't returned may simply start.

    Args:
        breakers: for each job, the name of its key's breaker.
        declared: for each job, the name of the declared breaker that the key belongs to.
    """
    params = {
        "ids": list(breakers),
        "breakers": list(breakers.values()),
        "declared": [declared[job_id] for job_id in breakers],
    }
    return fetch_rows(connection, "claim/check_breakers", params, WatchedJob)


def watch_breakers(connection: Executor, declared: Mapping[str, str], *, most: int) -> list[str]:
    """Give rows to keys whose jobs have just failed. Return the names of those that are new.

    Args:
        declared: maps the name of each key's breaker to that of its declared breaker.
        most: how many keys a declared breaker may have. Further keys aren't watched.
    """
    names = sorted(declared)
    params = {"names": names, "declared": [declared[name] for name in names], "most": most}
    return fetch_values(connection, "finish/watch_breakers", params)


def prune_breakers(
    connection: Executor, *, kept: timedelta, retention: timedelta | None, limit: int
) -> int:
    """Delete the rows of keys that no longer need to be watched, and return how many.

    Args:
        kept: how long a closed key is kept after its last failure.
        retention: how long a half-open key waits for a job to probe with. None means forever.
    """
    params = {"kept": kept, "retention": retention, "limit": limit}
    return len(fetch_values(connection, "breakers/prune_breakers", params))


def count_outcomes(
    connection: Executor,
    counts: Sequence[Outcomes],
    *,
    periods: Sequence[timedelta],
    ages: Sequence[timedelta] = (),
    worker_id: WorkerId,
) -> list[Outcomes]:
    """Add a worker's outcome counts, and return the totals of all workers for those subjects.

    Args:
        periods: for each count, how far back its total goes.
        ages: for each count, the time since the first of its failures.
    """
    params = {
        "subjects": [count.subject for count in counts],
        "successes": [count.successes for count in counts],
        "failures": [count.failures for count in counts],
        "ages": list(ages),
        "periods": list(periods),
        "worker_id": worker_id,
    }
    return fetch_rows(connection, "finish/count_outcomes", params, Outcomes)


def update_streaks(connection: Executor, failed: Mapping[str, Collection[JobId]]) -> list[str]:
    """Extend or end the streaks of closed breakers. Return the names of those that have changed.

    ``failed`` maps each breaker to its jobs that have just failed, which may be none. Successes
    aren't passed: the statement reads those that ``count_outcomes`` has stored, so call that
    first. A success among a breaker's latest outcomes ends its streak.
    """
    params = {
        "names": list(failed),
        "job_ids": [job_id for jobs in failed.values() for job_id in jobs],
        "job_breakers": [name for name, jobs in failed.items() for _ in jobs],
    }
    return fetch_values(connection, "finish/update_streaks", params)
