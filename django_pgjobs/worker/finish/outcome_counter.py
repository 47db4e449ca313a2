"""Outcome counts for circuit breakers and retry budgets, shared by all workers.

Each worker counts in memory. About once a second it makes an *exchange*: it adds its counts to the
database, and reads back the totals of all workers. The module's other terms:

- A *subject* is what a count is for: a circuit breaker, or a job name with a retry budget. Its
  *period* is the time window over which outcomes are added up.
- A *call* is one use of the service that a job depends on. An attempt usually makes one.
- A breaker may have a separate state for each *key*, such as a tenant or a host. A key is
  *watched*, which means that its successes are counted too, only after it has failed.
- A breaker's *streak* is the jobs that have failed since its last success.
- A breaker that *paces* lets jobs through slowly instead of blocking them all. It does so when its
  service has *throttled* the calls, by asking for fewer requests.
"""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import errors

from ...definitions.definition import JobDefinition
from ...definitions.gates.breakers import (
    Breaker,
    change_to_pacing,
    due_change,
    exceeds_failure_ratio,
)
from ...definitions.registry import Registry
from ...schema.faults import OWN_FAULTS
from ...schema.gate_names import BREAKER
from ...states import Outcome
from ...store.claim.claiming import ClaimedJob
from ...store.execute import JobId, WorkerId
from ...store.finish.finishing import AttemptOutcome, UnsuccessfulEnding
from ...store.gates.breakers import (
    Outcomes,
    change_breaker,
    count_outcomes,
    declare_breakers,
    read_breakers,
    update_streaks,
    watch_breakers,
)

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between exchanges of counts with the database.
_EVERY: Final = 1.0

#: Seconds between declarations of the breakers. A worker with older code may have started after
#: this one and declared different breakers for the same jobs.
_DECLARE_EVERY: Final = 600.0

_FAILURES: Final = frozenset({Outcome.FAILED, Outcome.TIMEOUT})

#: Maximum number of keys of one breaker whose outcomes are counted.
_KEYS_AT_MOST: Final = 1_000


@dataclass(slots=True)
class _Count:
    """This worker's calls for one subject since the last exchange."""

    successes: int = 0
    failures: int = 0
    #: When the first failure happened, on the monotonic clock.
    failed_at: float = 0.0
    #: For a key, the breaker it belongs to.
    parent_breaker: Breaker | None = None
    #: The jobs to add to a breaker's streak.
    failed_jobs: set[JobId] = field(default_factory=set)
    #: Whether the breaker's service has asked for fewer requests.
    is_throttled: bool = False


class OutcomeCounter:
    """Counts this worker's outcomes, and caches the totals of all workers. Thread-safe.

    It also opens circuit breakers, because until one opens, each failure costs a job an attempt.
    The maintenance process makes all other state changes. A worker that dies loses the last
    second's counts, which is acceptable for statistics.

    Attributes:
        exchanges: How many times it has exchanged its counts with the database.
    """

    def __init__(self, registry: Registry, worker_id: WorkerId) -> None:
        self._worker_id = worker_id
        self._registry = registry
        self._read_registry()
        self._stored_breakers_version: int | None = None
        self._declare_at = 0.0
        self._counts: defaultdict[str, _Count] = defaultdict(_Count)
        self._totals: dict[str, Outcomes] = {}
        self._lock = threading.Lock()
        self._due_at = 0.0
        self.exchanges = 0

    def _read_registry(self) -> None:
        # Read the version first, so that anything added from now on is picked up next time.
        version = self._registry.version
        self._definitions = {
            name: definition
            for definition in self._registry
            if definition.breaker is not None or definition.retry_budget is not None
            for name in definition.names
        }
        self._periods = _find_periods(self._definitions.values())
        self._version = version

    def _counted_definitions(self) -> Mapping[str, JobDefinition]:
        """Return the definitions that have a breaker or a retry budget, by name."""
        if self._version != self._registry.version:
            self._read_registry()
        return self._definitions

    def add_breaker_and_budget(
        self, job: ClaimedJob, ending: UnsuccessfulEnding
    ) -> UnsuccessfulEnding:
        """Return ``ending`` with the job's breaker, and the extra delay of its retry budget.

        The breaker is left out if the project's own code or setup is at fault, not the service.
        """
        if job.breaker is not None:
            is_own_fault = ending.fault in OWN_FAULTS
            ending = replace(ending, breaker=None if is_own_fault else job.breaker)
        definition = self._counted_definitions().get(job.job_name)
        if definition is None or definition.retry_budget is None or not _is_failure(ending):
            return ending
        budget = definition.retry_budget
        subject = f"job {definition.name}"
        with self._lock:
            local = self._counts[subject]
            shared = self._totals.get(subject, Outcomes(subject, 0, 0))
            successes = shared.successes + local.successes + ending.successful_calls
            retries = shared.failures + local.failures + 1
        # ``spread`` is the maximum random delay that is added to the backoff.
        return replace(ending, spread=budget.spread(successes=successes, retries=retries))

    def note(self, recorded: Iterable[tuple[ClaimedJob, AttemptOutcome]]) -> None:
        """Count recorded outcomes."""
        definitions = self._counted_definitions()
        for job, outcome in recorded:
            if job.job_name in definitions:
                for has_failed in list_call_failures(outcome):
                    self.note_call(job, has_failed=has_failed)

    def note_call(self, job: ClaimedJob, *, has_failed: bool) -> None:
        """Count one call of a job for its breaker and its retry budget."""
        if definition := self._counted_definitions().get(job.job_name):
            with self._lock:
                self._count_for_all_subjects(definition, job, has_failed=has_failed)

    def note_call_of_key(self, job: ClaimedJob, name: str, *, has_failed: bool) -> None:
        """Count one call only for ``name``, which is another key of the job's breaker."""
        definition = self._counted_definitions().get(job.job_name)
        if definition and definition.breaker:
            with self._lock:
                self._count_for_breaker(job, definition.breaker, name, has_failed=has_failed)

    def note_throttling(self, breaker: str) -> None:
        """Make a breaker pace its jobs, if the current counts open it."""
        with self._lock:
            self._counts[f"{BREAKER}{breaker}"].is_throttled = True

    def _count_for_all_subjects(
        self, definition: JobDefinition, job: ClaimedJob, *, has_failed: bool
    ) -> None:
        """Count one call for each subject of the job. The caller holds the lock."""
        if definition.retry_budget is not None:
            self._add_to_count(f"job {definition.name}", has_failed=has_failed)
        breaker = definition.breaker
        if breaker is None:
            return
        # A job that tests the service for all keys counts for the breaker as well as for its key.
        if job.is_probing_all:
            self._add_to_count(f"{BREAKER}{breaker.name}", has_failed=has_failed)
        if not breaker.has_keys:
            self._count_for_breaker(job, breaker, breaker.name, has_failed=has_failed)
        elif job.breaker is not None and (has_failed or job.is_watched):
            # ``job.breaker`` names the job's key. A key is counted only from its first failure:
            # most never fail, and cost nothing.
            self._count_for_breaker(job, breaker, job.breaker, has_failed=has_failed)

    def _count_for_breaker(
        self, job: ClaimedJob, breaker: Breaker, name: str, *, has_failed: bool
    ) -> None:
        """Count one call for the breaker or key ``name``, and exchange early if it may open."""
        count = self._add_to_count(f"{BREAKER}{name}", has_failed=has_failed)
        # Retries don't count, or a few bad jobs that keep retrying would form a streak whenever
        # traffic is low.
        if has_failed and job.attempt == 1:
            count.failed_jobs.add(job.id)
        if breaker.has_keys:
            count.parent_breaker = breaker
        if exceeds_failure_ratio(breaker, count.successes, count.failures):
            self._due_at = 0.0

    def _add_to_count(self, subject: str, *, has_failed: bool) -> _Count:
        count = self._counts[subject]
        if has_failed:
            count.failures += 1
            count.failed_at = count.failed_at or monotonic()
        else:
            count.successes += 1
        return count

    def exchange_if_due(self, connection: psycopg.Connection[Any]) -> None:
        """Call ``exchange`` once a second, or right away when a breaker may have to open."""
        if monotonic() < self._due_at:
            return
        self._due_at = monotonic() + _EVERY
        self.exchange(connection)

    def exchange(self, connection: psycopg.Connection[Any]) -> None:
        """Write this worker's counts and read the totals. After an error the counts are kept."""
        # If another session has locked a breaker's row, skip the exchange and keep claiming.
        with suppress(errors.LockNotAvailable):
            self._exchange(connection)

    def _exchange(self, connection: psycopg.Connection[Any]) -> None:
        """Write the counts since the last exchange, read the totals, and update the breakers."""
        self._declare(connection)
        with self._lock:
            counts = self._counts
            self._counts = defaultdict(_Count)
            self.exchanges += 1
        key_breakers = {
            subject: count.parent_breaker
            for subject, count in counts.items()
            if count.parent_breaker
        }
        # A key has the period of its breaker.
        periods = self._periods | {
            subject: breaker.period for subject, breaker in key_breakers.items()
        }
        # Send the subjects that have new counts, or whose cached totals need a refresh.
        local_outcomes = [
            Outcomes(subject, counts[subject].successes, counts[subject].failures)
            for subject in periods
            if subject in counts or subject in self._totals
        ]
        if not local_outcomes:
            return
        failed_keys = {key: key_breakers[key] for key in key_breakers if counts[key].failures}
        try:
            _watch_failed_keys(connection, failed_keys)
            now = monotonic()
            # How long ago each subject had its first failure since the last exchange.
            ages = [
                timedelta(seconds=now - counts[local.subject].failed_at)
                for local in local_outcomes
            ]
            totals = count_outcomes(
                connection,
                local_outcomes,
                periods=[periods[local.subject] for local in local_outcomes],
                ages=ages,
                worker_id=self._worker_id,
            )
        except psycopg.Error:
            self._restore(counts)
            raise
        with self._lock:
            # A subject with no outcome in its period is not read again.
            self._totals = {
                total.subject: total for total in totals if total.successes or total.failures
            }
        _update_streaks(connection, counts)
        # Open the breakers that the new failures have pushed over their thresholds.
        if any(local.failures for local in local_outcomes):
            _open_breakers(connection)
            # A separate step, because another process may have opened the breaker first.
            _start_pacing(connection, counts)

    def _declare(self, connection: psycopg.Connection[Any]) -> None:
        """Store the declared breakers, after the registry has changed and at long intervals."""
        version = self._registry.version
        now = monotonic()
        if self._stored_breakers_version == version and now < self._declare_at:
            return
        # Do this even with no breakers, because older code may have declared one for these jobs.
        breakers = self._registry.breakers()
        unwritten = declare_breakers(connection, breakers, known=self._registry.names)
        # If some couldn't be written, try again next time.
        if not unwritten:
            self._stored_breakers_version = version
            self._declare_at = now + _DECLARE_EVERY

    def _restore(self, counts: Mapping[str, _Count]) -> None:
        """Put back counts that could not be written, for the next exchange."""
        with self._lock:
            for subject, count in counts.items():
                current = self._counts[subject]
                current.successes += count.successes
                current.failures += count.failures
                current.failed_at = count.failed_at or current.failed_at
                current.parent_breaker = count.parent_breaker
                current.failed_jobs |= count.failed_jobs
                current.is_throttled |= count.is_throttled


def _watch_failed_keys(connection: psycopg.Connection[Any], failed: Mapping[str, Breaker]) -> None:
    """Make all workers count the outcomes of these keys from now on."""
    if failed:
        breaker_names = {
            subject.removeprefix(BREAKER): breaker.name for subject, breaker in failed.items()
        }
        watch_breakers(connection, breaker_names, most=_KEYS_AT_MOST)


def _update_streaks(connection: psycopg.Connection[Any], counts: Mapping[str, _Count]) -> None:
    """Add the failed jobs to their breakers' streaks, or end a streak after a success."""
    failed = {
        subject.removeprefix(BREAKER): count.failed_jobs
        for subject, count in counts.items()
        if subject.startswith(BREAKER) and (count.successes or count.failed_jobs)
    }
    # A subject with a success and no failed job is included, which ends its streak.
    if failed:
        update_streaks(connection, failed)


def _open_breakers(connection: psycopg.Connection[Any]) -> None:
    """Open the breakers whose jobs have failed too often."""
    for breaker in read_breakers(connection):
        change = due_change(breaker)
        if change and change.state == "open" and change_breaker(connection, change):
            logger.warning("breaker opened: name=%r reason=%r", breaker.name, change.reason)


def _start_pacing(connection: psycopg.Connection[Any], counts: Mapping[str, _Count]) -> None:
    """Switch the open breakers whose service has throttled calls from cooldown to pacing."""
    throttled = {subject for subject, count in counts.items() if count.is_throttled}
    if not throttled:
        return
    for breaker in read_breakers(connection):
        if f"{BREAKER}{breaker.name}" in throttled and (change := change_to_pacing(breaker)):
            change_breaker(connection, change)


def list_call_failures(outcome: AttemptOutcome) -> list[bool]:
    """Return one boolean for each call that an attempt made, which is True if the call failed.

    A wait doesn't count as a call.
    """
    # A service that refuses one call is working, so a refusal counts as a success.
    if not isinstance(outcome, UnsuccessfulEnding) or outcome.is_refusal:
        return [False]
    # The project's own code or setup is at fault, which says nothing about the service.
    if outcome.fault in OWN_FAULTS:
        return []
    calls = [False] * outcome.successful_calls
    if _is_failure(outcome):
        calls.append(True)
    return calls


def _is_failure(ending: UnsuccessfulEnding) -> bool:
    # A bug in the job, or a snooze, does not indicate an outage of the service it calls. With
    # ``retries_without_counting``, a step or a chunk's call has failed, although no attempt is
    # counted.
    return (ending.outcome in _FAILURES and ending.may_retry) or ending.retries_without_counting


def _find_periods(definitions: Iterable[JobDefinition]) -> dict[str, timedelta]:
    """Return the period of each of the definitions' breakers and retry budgets, by subject."""
    periods = {}
    for definition in definitions:
        if definition.breaker is not None:
            periods[f"{BREAKER}{definition.breaker.name}"] = definition.breaker.period
        if definition.retry_budget is not None:
            periods[f"job {definition.name}"] = definition.retry_budget.period
    return periods
