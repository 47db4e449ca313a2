"""Decide what happens to each job of a chunk whose shared handler call has failed.

One bad job, or an outage of a service, can fail the whole call. To find out which, the worker
*splits* the chunk: it requeues the jobs in *parts*, each of which gets its own call.

1. After the first failure, up to three jobs run alone, as *samples*. A sample's *verdict* says
   whether it has passed, has failed or is still untried.
2. If a sample has passed, the service works, so a part that fails is halved.
3. Otherwise the service may be down, so the other jobs are retried together.

An *ending* is the record of an unsuccessful attempt, and carries the job's ``Split``. See also
``handler/chunk_splits.py``.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from datetime import timedelta
from random import Random
from typing import Final

from ....definitions.retries import backoff_bounds, longest_backoff
from ....handler.chunk_splits import Split, Verdict, halve, read_split, take_samples
from ....handler.chunks import ChunkedJob
from ....handler.context import is_final_error
from ....handler.free_retries import UNSAMPLED, minimum_retry_delay, next_free_retry
from ....outcomes import Retry
from ....states import FAILURES, Outcome
from ....store.execute import JobId
from ....store.finish.finishing import UnsuccessfulEnding
from ...attempts import Attempt
from .reporting import log

#: The rest of a chunk is due this long after its sample jobs, because it needs their verdict.
_HEAD_START: Final = timedelta(seconds=1)


def isolate_failure(
    attempt: Attempt, failure: UnsuccessfulEnding, error: BaseException
) -> UnsuccessfulEnding:
    """Return an ending that doesn't count ``failure`` if another job may have caused it."""
    job = attempt.context
    if not (isinstance(job, ChunkedJob) and failure.outcome in FAILURES):
        return failure
    split = read_split(attempt.job.meta)
    if split and split.verdict:
        # Only a sample's split has a verdict. It has run alone, so the failure is its own.
        return replace(failure, split=replace(split, verdict=Verdict.FAILED).as_json())
    failed = _list_failed_together(attempt)
    # Don't split if the handler asks for a delay. It is then reporting on the service, as after an
    # HTTP 429, and not on one job.
    has_own_delay = isinstance(error, Retry) and error.delay is not None
    if job.id not in failed or has_own_delay or is_final_error(job, error):
        return failure
    # attempt.job.verdict is the best of the verdicts of this part's samples.
    has_no_passed_sample = attempt.job.verdict in {Verdict.UNTRIED, Verdict.FAILED}
    if failure.may_retry and split is None:
        # This is the chunk's first failure.
        ending = _requeue_with_samples(failure, failed)
    elif failure.may_retry and split and has_no_passed_sample:
        return _retry_together(attempt, failure, split)
    else:
        # One of the jobs is to blame: a sample has passed, or the error allows no retry and so is
        # no outage.
        ending = _requeue_in_part(failure, timedelta(0), halve(failure.id, failed))
    # This function runs for each job of the chunk, so log only for the first.
    if job.id == failed[0]:
        message = "A chunk has failed, and is split to find the cause: name=%s jobs=%s error=%s"
        log(logging.WARNING, message, job.name, len(failed), failure.error_class)
    return ending


def isolate_cancellation(attempt: Attempt, ending: UnsuccessfulEnding) -> UnsuccessfulEnding:
    """Cancel no job for a ``Cancel`` from a shared call, which may be about another job.

    The chunk is halved instead. A job that may not run again is dead.
    """
    job = attempt.context
    if not (isinstance(job, ChunkedJob) and attempt.has_begun and job.outcome is None):
        return ending
    if sum(member.outcome is None for member in job.chunk) <= 1:
        return ending
    if job.max_attempts == 1:
        return replace(ending, outcome=Outcome.FAILED, may_retry=False)
    return _requeue_in_part(ending, timedelta(0), halve(ending.id, _list_failed_together(attempt)))


def _list_failed_together(attempt: Attempt) -> list[JobId]:
    """Return the jobs that got the error of a shared call, and may run again."""
    context = attempt.context
    if not (isinstance(context, ChunkedJob) and len(context.chunk) > 1 and attempt.has_begun):
        return []
    return sorted(
        JobId(job.id) for job in context.chunk if job.outcome is None and job.max_attempts > 1
    )


def _requeue_with_samples(failure: UnsuccessfulEnding, failed: list[JobId]) -> UnsuccessfulEnding:
    """Requeue a job after its chunk's first failure, as a sample or with the other jobs."""
    split = take_samples(failure.id, failed)
    delay = failure.delay or timedelta(0)
    if split.samples:
        # This job is not a sample, and has to wait for those that are.
        delay += _HEAD_START
    ending = _requeue_in_part(failure, delay, split)
    # Report one failure to the circuit breaker, because this call may be its probe. A failure for
    # each job would open the breaker.
    return replace(ending, retries_without_counting=failure.id == failed[0])


def _retry_together(
    attempt: Attempt, failure: UnsuccessfulEnding, split: Split
) -> UnsuccessfulEnding:
    """Retry jobs in one call, because the service may be down."""
    retry = next_free_retry(attempt.context, UNSAMPLED)
    # While the samples have yet to run, a limited number of retries don't count as attempts. The
    # ending's ``outages`` field stores how many there have been.
    if attempt.job.verdict == Verdict.UNTRIED and retry.is_allowed:
        delay = max(failure.delay or timedelta(0), minimum_retry_delay(retry.number, after=0))
        return replace(_requeue_in_part(failure, delay, split), outages=retry.counts)
    failure = replace(failure, split=split.as_json())
    if failure.delay is not None or attempt.definition is None:
        return failure
    # The jobs share one random backoff. With one each, they would be retried in separate calls.
    number = attempt.chunk[0].job.attempt
    longest = longest_backoff(*backoff_bounds(attempt.definition.backoff), number)
    jitter = Random(f"{split.part} {number}").random()  # noqa: S311
    return replace(failure, delay=longest * jitter)


def _requeue_in_part(
    failure: UnsuccessfulEnding, delay: timedelta, split: Split
) -> UnsuccessfulEnding:
    """Turn a failure into an ending that requeues the job in its part, without counting it."""
    return replace(
        failure,
        outcome=Outcome.RELEASED,
        may_retry=True,
        delay=delay,
        fingerprint=None,
        outages=None,
        split=split.as_json(),
    )
