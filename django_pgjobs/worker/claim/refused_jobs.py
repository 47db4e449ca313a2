"""Staging refused jobs: an idle worker ends the backoff of those that it may be able to run.

A worker *refuses* a job if it lacks the code or an encryption key, as during a deploy. The job
then waits for a backoff, at whose end all workers would race for it, and one that can't run it
could win every time. So a worker that knows the job *stages* it: it makes the job pending early,
while the others are asleep, and claims it like any other.

A worker can't know whether its code accepts a job's arguments until it tries. Once it has refused
a job with the same name and error itself, it leaves such jobs to their backoff.
"""

from __future__ import annotations

from collections import defaultdict
from time import monotonic
from typing import Final

from ...definitions.registry import Registry
from ...handler.errors import NEEDS_NEWER_CODE, was_refused
from ...handler.free_retries import UNBUILT
from ...store.claim.refused_jobs import RefusedJob, list_next_refused_jobs, stage_refused_jobs
from ...store.finish.finishing import AttemptOutcome, UnsuccessfulEnding
from ...store.monitoring.server import read_now
from ..attempts import Attempt
from ..run.outcomes.failures import MAX_REQUEUE_DELAY, STORAGE_OUTAGE, refusal_delay
from .poller import Poller

#: Seconds between searches, while a job is waiting. A third of the shortest backoff.
SEARCH_EVERY: Final = 5.0

#: The most waiting jobs that a search reads.
_MAX_JOBS_READ: Final = 1_000

#: Jobs that were refused for these causes keep their backoff, because a try by every worker would
#: harm them. If an argument can't be rebuilt (UNBUILT) or a migration is missing, the tries would
#: use up the limited retries that don't count as attempts. If the storage for large arguments is
#: down, they would lengthen the backoff far beyond a short outage.
_CAUSES_THAT_KEEP_BACKOFF: Final = (UNBUILT, "unmigrated", STORAGE_OUTAGE)


class RefusedJobStager:
    """Finds refused jobs, and stages as many as the worker has room for."""

    def __init__(self, poller: Poller, registry: Registry) -> None:
        self._poller = poller
        self._context = poller.context
        self._registry = registry
        self._search_at = 0.0
        #: The fingerprints of the worker's own refusals of jobs whose names it knows.
        self._own_refusals: set[str | None] = set()
        #: The names in the last search that the worker doesn't know.
        self._unknown_names: set[str] = set()
        #: The queues in which the last search has found jobs, and may have left some.
        self._queues_with_more: set[str] = set()
        self._has_new_outcome = False

    def note_outcome(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Note the end of one of the worker's attempts. Thread-safe."""
        self._has_new_outcome = True
        if not (isinstance(outcome, UnsuccessfulEnding) and was_refused(outcome.fingerprint)):
            return
        if self._registry.peek(attempt.job.job_name):
            self._own_refusals.add(outcome.fingerprint)

    def stage_if_due(self) -> bool:
        """Stage refused jobs for the worker's next claim. Return whether there were any."""
        if not self._is_due():
            return False
        self._search_at = monotonic() + SEARCH_EVERY
        self._has_new_outcome = False
        context = self._context
        by_queue = self._search()
        self._queues_with_more = set(by_queue)
        chosen = [
            job for queue, jobs in by_queue.items() for job in jobs[: context.capacity.room(queue)]
        ]
        queues = set(stage_refused_jobs(context.session.connection, chosen))
        if self._poller.discovers_queues:
            context.order.add(queues)
        for queue in queues:
            context.order.prefer(queue)
        return bool(queues)

    def _is_due(self) -> bool:
        """Return whether to search for refused jobs now."""
        # Each run of --until-empty is a new worker, which would try every refused job again.
        if self._context.options.until_empty:
            return False
        # No waiting job is due within the longest backoff, so none has been refused.
        if self._poller.due_in() > MAX_REQUEUE_DELAY.total_seconds():
            return False
        if monotonic() >= self._search_at:
            return True
        # Search early for the jobs that the last search has left, but only after an attempt has
        # ended. Room alone isn't enough: a tenant at its cap would have all of its jobs staged,
        # for other workers to refuse again.
        return self._has_new_outcome and any(
            map(self._context.capacity.room, self._queues_with_more)
        )

    def _search(self) -> dict[str, list[RefusedJob]]:
        """Return the refused jobs that the worker may be able to run, by queue."""
        connection = self._context.session.connection
        listed = list_next_refused_jobs(
            connection,
            fingerprint=NEEDS_NEWER_CODE,
            since=read_now(connection) - MAX_REQUEUE_DELAY,
            limited=_CAUSES_THAT_KEEP_BACKOFF,
            walked=_MAX_JOBS_READ,
        )
        jobs = [job for job in listed if self._serves(job.queue_name) and _is_backing_off(job)]
        self._unknown_names = {
            name for name in {job.job_name for job in jobs} if not self._knows(name)
        }
        by_queue = defaultdict[str, list[RefusedJob]](list)
        for job in jobs:
            if (
                job.job_name not in self._unknown_names
                and job.fingerprint not in self._own_refusals
            ):
                by_queue[job.queue_name].append(job)
        return by_queue

    def _serves(self, queue: str) -> bool:
        serves_all = self._poller.discovers_queues and not self._poller.excluded
        return serves_all or queue in self._context.order.served

    def _knows(self, name: str) -> bool:
        # Load a name only once, because an import that fails is slow and is logged.
        find = self._registry.peek if name in self._unknown_names else self._registry.load
        return find(name) is not None


def _is_backing_off(job: RefusedJob) -> bool:
    """Return whether a job is due at the end of its backoff, and hasn't been rescheduled."""
    return job.scheduled_at - job.refused_at == refusal_delay(job.claims)
