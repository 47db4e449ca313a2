"""A worker's writes about its attempts: record outcomes and renew leases.

A write about a claimed job applies only while the attempt's fencing token is current.

Most successes take one statement, ``complete_jobs``. It skips a job that was cancelled or replaced
while it ran. ``_complete_cancelled_or_replaced`` then decides what becomes of that job, of its
dependents, and of two kinds of job with the same unique key:

- A *successor* does the same work: it replaced the job, or was enqueued during its cancellation.
- A *next run* does further work: the job's own handler has enqueued it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from itertools import starmap
from typing import Any, ClassVar

from ...schema.faults import Fault
from ...states import JobStatus, Outcome
from ..connections.placeholders import bigints
from ..enqueue import NewJob, job_params
from ..execute import (
    Executor,
    FenceToken,
    JobId,
    Send,
    WorkerId,
    execute,
    fetch_rows,
    fetch_value,
    fetch_values,
    open_transaction,
    run,
)
from ..keys.replacement import hand_over_dependents
from ..keys.unique_keys import find_next_runs
from ..operations.administer import Cause, cancel_jobs
from .expiry import mark_retries

_Attempt = tuple[JobId, FenceToken]


# Not frozen: there is one per job, and a frozen dataclass takes three times as long to create.
@dataclass(slots=True)
class Success:
    """An attempt that succeeded. ``result`` is JSON text, and ``log`` is the captured log.

    Attributes:
        overrides_cancellation: Complete the job even if its cancellation was requested, because
            the handler ran to its end, saw no request to stop, and can't be rolled back.
        has_replaced_itself: The handler used replace for a next run. Dependents don't wait for it.
        cleaned_arguments: JSON text with the entries to set in the job's payload and meta: those
            that had secrets, without them, and the result's order of keys and safe text.
    """

    id: JobId
    fence_token: FenceToken
    result: str | None
    log: str | None = None
    overrides_cancellation: bool = False
    has_replaced_itself: bool = False
    cleaned_arguments: str | None = None
    outcome: ClassVar[Outcome] = Outcome.COMPLETED


@dataclass(frozen=True, slots=True, kw_only=True)
class UnsuccessfulEnding:
    """An attempt that did not succeed.

    Attributes:
        may_retry: False makes a failed job dead immediately.
        delay: The time until the next attempt. Defaults to the backoff.
        backoff_base: The job's own backoff base. Defaults to the worker's, like ``backoff_cap``.
        spread: The maximum random extra delay.
        log: The handler's log, if logs are captured.
        breaker: The job's circuit breaker, if that is a keyed one.
        has_started: Whether the handler was called. If None, the job's recorded start decides.
        outages: JSON text with counts of retries that used no attempt. See free_retries.py.
        split: JSON text with its part of a failed chunk. See chunk_splits.py.
        payload: If set, the payload for the next attempt. ``max_attempts`` works likewise.
        runs_hook: False if the job's ``on_failure`` hook must not run.
        is_suspension: A workflow has paused, which is stored as a snooze. Unlike a snoozed job, it
            continues the same work, so its rate limits don't charge it again.
        successful_calls: The steps that this attempt finished, as successes for its breaker.
        retries_without_counting: A step or a chunk's call has failed, and is retried without
            counting the attempt. Its breaker counts a failure. Metrics count one only for a step.
        fault: For an outbox or email job, what caused the failure, such as the message or target.
        exhausted_gate: The gate of a limit to pause for ``exhausted_for``, as after an HTTP 429.
        is_delay_fixed: ``delay`` only replaces the random backoff, to keep a test deterministic.
        queued_mail: The mail that the next attempt must not queue again, as JSON.
    """

    id: JobId
    fence_token: FenceToken
    outcome: Outcome
    may_retry: bool = True
    delay: timedelta | None = None
    backoff_base: timedelta | None = None
    backoff_cap: timedelta | None = None
    spread: timedelta = timedelta(0)
    error_class: str | None = None
    error_message: str | None = None
    traceback: str | None = None
    fingerprint: str | None = None
    log: str | None = None
    breaker: str | None = None
    has_started: bool | None = True
    outages: str | None = None
    payload: str | None = None
    max_attempts: int | None = None
    runs_hook: bool = True
    is_suspension: bool = False
    successful_calls: int = 0
    retries_without_counting: bool = False
    fault: Fault | None = None
    exhausted_gate: str | None = None
    exhausted_for: timedelta | None = None
    split: str | None = None
    is_delay_fixed: bool = False
    queued_mail: str | None = None

    @property
    def is_refusal(self) -> bool:
        """Whether the service works, but refused this call. Its breaker counts a success."""
        # The outbox or the email job has blamed this one message or its topic.
        return self.fault in {Fault.EVENT, Fault.TOPIC}

    @property
    def has_default_backoff(self) -> bool:
        """Whether neither the job nor its error has asked for a delay."""
        is_backoff = self.delay is None or self.is_delay_fixed
        return is_backoff and self.backoff_base is None and not self.spread

    @property
    def is_step_failure(self) -> bool:
        """Whether a step has failed and retries itself, which is stored as a snooze."""
        return self.outcome is Outcome.SNOOZED and self.fingerprint is not None


@dataclass(frozen=True, slots=True)
class RecordedSuccess:
    """A success that ``@job(atomic=True)`` has already recorded."""

    id: JobId
    fence_token: FenceToken
    batch_id: int | None = None
    outcome: ClassVar[Outcome] = Outcome.COMPLETED


#: The outcome of an attempt on its way to the finisher.
AttemptOutcome = Success | UnsuccessfulEnding | RecordedSuccess


# Not frozen, like Success.
@dataclass(slots=True)
class EndedJob:
    """A job whose attempt was recorded, with its new status and the attempt's stored outcome.

    Attributes:
        batch_id: None unless it is finished and may have dependents. It is then the id of its
            batch, or its own id if it is in none.
        cancelled_ids: The other jobs that were cancelled with it when its attempt ended.
    """

    id: JobId
    status: JobStatus
    batch_id: int | None
    outcome: Outcome = Outcome.COMPLETED
    cancelled_ids: Sequence[JobId] = ()


@dataclass(frozen=True, slots=True)
class LeaseState:
    """The state of an attempt. ``is_owned`` is False if its lease is lost.

    ``is_inspected`` means that an operator has asked for the handler's stack and log.
    """

    id: JobId
    fence_token: FenceToken
    is_owned: bool
    cancel_requested: bool
    is_inspected: bool = False


def start_attempts(connection: Executor, attempts: Sequence[_Attempt]) -> list[JobId]:
    """Record the start of jobs that run only once. Return the ids of those that may start."""
    ids, tokens = map(list, zip(*attempts, strict=True))
    return fetch_values(connection, "finish/start_attempts", {"ids": ids, "fence_tokens": tokens})


def complete_jobs(
    connection: Executor,
    successes: Sequence[Success],
    *,
    worker_id: WorkerId,
    now: datetime | None = None,
    is_settled: bool = False,
    successors: Sequence[JobId | None] = (),
    send: Send = run,
) -> list[EndedJob]:
    """Record successes, and return the jobs that were updated.

    Args:
        is_settled: The caller has locked the jobs and dealt with their dependents, so complete
            them even if they were cancelled or replaced.
        successors: For each settled job, the job that has taken over its dependents, if any.
        send: Executes the statement. A handoff adds others to its transaction.
    """
    results = [success.result for success in successes]
    logs = [success.log for success in successes]
    cleaned = [success.cleaned_arguments for success in successes]
    params = {
        "ids": bigints([success.id for success in successes]),
        "fence_tokens": bigints([success.fence_token for success in successes]),
        # NULL stands for an array of nulls, and is cheaper for psycopg than an empty array.
        "results": results if any(results) else None,
        "logs": logs if any(logs) else None,
        "cleaned": cleaned if any(cleaned) else None,
        "successors": list(successors) if any(successors) else None,
        "is_settled": is_settled,
        "worker_id": worker_id,
        "now": now,
    }
    ended = list(starmap(EndedJob, send(connection, "finish/complete_jobs", params)))
    # The statement skips a job that was cancelled or replaced, or whose lease is lost.
    if len(ended) < len(successes) and not is_settled:
        written = {job.id for job in ended}
        unwritten = [success for success in successes if success.id not in written]
        for success in unwritten:
            # A lost lease needs no transaction, which a pooler in statement mode would refuse.
            if lock_overtaken(connection, success, worker_id):
                with open_transaction(connection):
                    ended += _complete_cancelled_or_replaced(connection, success, worker_id, now)
    return ended


def lock_overtaken(connection: Executor, success: Success, worker_id: WorkerId) -> list[Any]:
    """Lock a job whose success ``complete_jobs`` didn't record, and read what happened to it.

    Return one row, which ``_complete_cancelled_or_replaced`` unpacks, or [] if the lease is lost.
    """
    params = fence_params([(success.id, success.fence_token)], worker_id)
    return run(connection, "finish/lock_overtaken", params)


def lock_batches(connection: Executor, job_id: JobId) -> None:
    """Lock a job's batches, so that ``hand_over_dependents`` doesn't have to skip them."""
    run(connection, "finish/lock_batches", {"id": job_id})


def lock_followers(connection: Executor, job_id: JobId) -> list[JobId]:
    """Lock and return the dependents that wait for a job's success, and the job's next run."""
    return fetch_values(connection, "finish/lock_followers", {"id": job_id})


def _complete_cancelled_or_replaced(
    connection: Executor, success: Success, worker_id: WorkerId, now: datetime | None
) -> list[EndedJob]:
    """Record the success of a job that was cancelled or replaced while it ran."""
    if not (rows := lock_overtaken(connection, success, worker_id)):
        return []
    ((is_cancelled, is_irrevocable, is_superseded, replacement_id),) = rows
    # A success is irrevocable if its effects can't be withheld: an atomic job has committed, or a
    # Celery task has continued its chain.
    success_stands = is_irrevocable or (success.overrides_cancellation and not is_superseded)
    complete = partial(complete_jobs, connection, [success], worker_id=worker_id, now=now)

    # Case 1: the cancellation wins, so record the attempt as cancelled.
    if is_cancelled and not success_stands:
        return _end_as_cancelled(connection, success, worker_id, now)

    # Case 2: the job was replaced. Complete it, but make its dependents wait for its successor.
    if replacement_id and not success.has_replaced_itself:
        lock_batches(connection, success.id)
        handovers = hand_over_dependents(connection, [success.id], has_succeeded=True)
        successors = [handover.successor_id for handover in handovers]
        return complete(is_settled=True, successors=successors)

    # Case 3: complete the job. A cancellation applies only to its dependents and its next run.
    cancelled_ids = _cancel_dependents_and_next_run(connection, success.id) if is_cancelled else []
    ended = complete(is_settled=True)
    return [replace(job, cancelled_ids=cancelled_ids) for job in ended]


def _end_as_cancelled(
    connection: Executor, success: Success, worker_id: WorkerId, now: datetime | None
) -> list[EndedJob]:
    ending = UnsuccessfulEnding(
        id=success.id, fence_token=success.fence_token, outcome=Outcome.CANCELLED, log=success.log
    )
    # A cancelled job is not retried, so it needs no backoff.
    zero = timedelta(0)
    return end_attempts(
        connection, [ending], worker_id=worker_id, backoff_base=zero, backoff_cap=zero, now=now
    )


def _cancel_dependents_and_next_run(connection: Executor, job_id: JobId) -> list[JobId]:
    reason = f"Not run, because job {job_id} was cancelled, although it went on to complete."
    return _cancel_because_of(connection, job_id, lock_followers(connection, job_id), reason)


def cancel_late_next_runs(connection: Executor, job_id: JobId, ids: list[JobId]) -> list[JobId]:
    """Cancel next runs that a job's cancellation couldn't see, as they weren't committed yet."""
    reason = f"Not run, because job {job_id} was cancelled."
    return _cancel_because_of(connection, job_id, ids, reason)


def _cancel_because_of(
    connection: Executor, job_id: JobId, ids: list[JobId], reason: str
) -> list[JobId]:
    causes = dict.fromkeys(ids, Cause(id=job_id))
    cancelled = cancel_jobs(connection, ids, reason=reason, causes=causes) if ids else []
    return [job.id for job in cancelled if job.status != JobStatus.RUNNING]


def record_job(
    connection: Executor, job: NewJob, success: Success, *, worker_id: WorkerId, began_at: datetime
) -> None:
    """Add a success to the history, for a job that celery/consumer.py ran without enqueuing it."""
    params = {
        "id": success.id,
        "worker_id": worker_id,
        "began_at": began_at,
        "result": success.result,
        "log": success.log,
        "cleaned": success.cleaned_arguments,
    }
    execute(connection, "finish/record_job", job_params(job) | params)


def adopt_job(
    connection: Executor, job_id: JobId, *, worker_id: WorkerId, began_at: datetime
) -> FenceToken:
    """Claim a job that celery/consumer.py has already run, so that its ending can be recorded."""
    params = {"id": job_id, "worker_id": worker_id, "began_at": began_at}
    return FenceToken(fetch_value(connection, "finish/adopt_job", params))


def end_attempts(
    connection: Executor,
    endings: Sequence[UnsuccessfulEnding],
    *,
    worker_id: WorkerId,
    backoff_base: timedelta,
    backoff_cap: timedelta,
    now: datetime | None = None,
) -> list[EndedJob]:
    """Record attempts that did not succeed, and return the jobs that were updated.

    ``backoff_base`` and ``backoff_cap`` apply to the endings that don't have their own.
    """
    params = {
        "ids": [ending.id for ending in endings],
        "fence_tokens": [ending.fence_token for ending in endings],
        "outcomes": [ending.outcome.value for ending in endings],
        "may_retry": [ending.may_retry for ending in endings],
        "delays": [ending.delay for ending in endings],
        "backoff_bases": [_or_default(ending.backoff_base, backoff_base) for ending in endings],
        "backoff_caps": [_or_default(ending.backoff_cap, backoff_cap) for ending in endings],
        "spreads": [ending.spread for ending in endings],
        "error_classes": [ending.error_class for ending in endings],
        "error_messages": [ending.error_message for ending in endings],
        "tracebacks": [ending.traceback for ending in endings],
        "fingerprints": [ending.fingerprint for ending in endings],
        "logs": [ending.log for ending in endings],
        "breakers": [ending.breaker for ending in endings],
        "has_started": [ending.has_started for ending in endings],
        "outages": [ending.outages for ending in endings],
        "splits": [ending.split for ending in endings],
        "queued_mail": [ending.queued_mail for ending in endings],
        "payloads": [ending.payload for ending in endings],
        "max_attempts": [ending.max_attempts for ending in endings],
        # The next three list the attempts to which a flag applies, by their fencing tokens.
        "suspended": [ending.fence_token for ending in endings if ending.is_suspension],
        "without_hook": [ending.fence_token for ending in endings if not ending.runs_hook],
        "default_backoffs": [
            ending.fence_token for ending in endings if ending.has_default_backoff
        ],
        "worker_id": worker_id,
        "now": now,
    }
    # Cancel the next runs first, because only those of an unfinished job can be found.
    next_runs_by_job = _cancel_next_runs(connection, endings, worker_id)
    ended = fetch_rows(connection, "finish/end_attempts", params, EndedJob)
    # Note in a job's meta that its retry expires, so that producers can tell whether it has.
    mark_retries(connection, [job.id for job in ended])
    for job in ended:
        job.cancelled_ids = next_runs_by_job.get(job.id) or ()
    return ended


def _cancel_next_runs(
    connection: Executor, endings: Sequence[UnsuccessfulEnding], worker_id: WorkerId
) -> dict[JobId, list[JobId]]:
    """Cancel the next runs of the jobs that were asked to stop, and return them by job."""
    attempts = [(ending.id, ending.fence_token) for ending in endings]
    cancelled = {}
    for lease in check_leases(connection, attempts, worker_id=worker_id):
        if lease.cancel_requested:
            next_runs = list(find_next_runs(connection, [lease.id]))
            cancelled[lease.id] = cancel_late_next_runs(connection, lease.id, next_runs)
    return cancelled


def mark_own_errors(
    connection: Executor, marks: Mapping[_Attempt, bool], *, worker_id: WorkerId
) -> None:
    """Record whether each failed webhook is the project's own fault (True), or the customer's."""
    params = fence_params(marks, worker_id) | {"own_errors": list(marks.values())}
    execute(connection, "finish/mark_own_errors", params)


def _or_default(value: timedelta | None, default: timedelta) -> timedelta:
    # Not ``value or default``: a zero timedelta is valid, but falsy.
    return default if value is None else value


def fence_params(keys: Collection[_Attempt], worker_id: WorkerId) -> dict[str, Any]:
    """Return the parameters of the fencing check for a worker's attempts."""
    ids = [job_id for job_id, _ in keys]
    tokens = [token for _, token in keys]
    return {"ids": ids, "fence_tokens": tokens, "worker_id": worker_id}


def resolve_attempts(
    connection: Executor, attempts: Sequence[_Attempt], *, worker_id: WorkerId
) -> list[EndedJob]:
    """Return the jobs for which these attempts' outcomes are already recorded.

    A write can commit and lose its response, so that repeating it fails the fencing check.
    """
    params = fence_params(attempts, worker_id)
    return fetch_rows(connection, "finish/resolve_attempts", params, EndedJob)


def find_force_stopped(
    connection: Executor, attempts: Sequence[_Attempt], *, worker_id: WorkerId
) -> list[FenceToken]:
    """Return the fencing tokens of those attempts that an operator has force stopped."""
    params = fence_params(attempts, worker_id)
    return fetch_values(connection, "finish/find_force_stopped", params)


def find_row_locked_jobs(connection: Executor, ids: Sequence[JobId]) -> list[JobId]:
    """Return the jobs that another session has locked."""
    return fetch_values(connection, "finish/find_row_locked_jobs", {"ids": list(ids)})


def renew_leases(
    connection: Executor,
    attempts: Sequence[_Attempt],
    *,
    worker_id: WorkerId,
    lease: timedelta,
    stalled: Collection[FenceToken] = (),
    now: datetime | None = None,
) -> list[LeaseState]:
    """Extend the leases of attempts, except for the ``stalled`` ones, which are left to expire."""
    extends = [fence_token not in stalled for _, fence_token in attempts]
    params = fence_params(attempts, worker_id) | {"extends": extends, "lease": lease, "now": now}
    return fetch_rows(connection, "finish/renew_leases", params, LeaseState)


def report_progress(
    connection: Executor, progress: Mapping[_Attempt, str], *, worker_id: WorkerId
) -> list[FenceToken]:
    """Store handlers' progress, given as JSON. Return the tokens for which that worked."""
    params = fence_params(progress, worker_id) | {"progress": list(progress.values())}
    return fetch_values(connection, "finish/report_progress", params)


def check_leases(
    connection: Executor, attempts: Sequence[_Attempt], *, worker_id: WorkerId
) -> list[LeaseState]:
    """Return the attempts whose lease is lost, or whose job is being cancelled or inspected."""
    params = fence_params(attempts, worker_id)
    return fetch_rows(connection, "finish/check_leases", params, LeaseState)
