"""Don't count an attempt that failed because of a shutdown, or an outage of its database.

A handler can also cause such an error itself, by ending its session or filling the disk, and
the worker can't tell that from an outage. So a job has a limited number of *free retries*, which
use no attempt. They are counted by cause in its ``meta``, through the ``outages`` field of the
*ending*, which is the record of an unsuccessful attempt.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from datetime import timedelta
from typing import Final

from django.db import connections

from ....exceptions import JobInterrupted, JobTimeout
from ....handler.denials import NoChildProcess, classify_denial
from ....handler.errors import MAX_MESSAGE, class_path, error_chain, storable
from ....handler.free_retries import SHUTDOWN, next_free_retry
from ....states import Outcome
from ....store.connections.outage_log import describe
from ....store.connections.outages import failed_to_connect, find_failed_connection, is_unavailable
from ....store.finish.finishing import UnsuccessfulEnding
from ...attempts import Attempt
from .reporting import log

#: The delay grows by a second with each free retry, up to this many seconds.
_LONGEST_DELAY: Final = 30

#: The shortest delay in seconds after no process could be started for a job.
_PROCESS_DELAY: Final = 15


def uncounted_if_outage(
    attempt: Attempt, failure: UnsuccessfulEnding, error: BaseException
) -> UnsuccessfulEnding:
    """Return an ending that requeues the job after an outage, or else ``failure`` unchanged."""
    outage = next((cause for cause in error_chain(error) if _is_outage(cause, attempt)), None)
    if (retry_cause := _free_retry_cause(attempt, failure, error, outage)) is None:
        return failure
    retry = next_free_retry(attempt.context, retry_cause)
    if not retry.is_allowed:
        return failure
    message = (
        "A database error interrupted a job, which is requeued unless cancelled: id=%s error=%s"
    )
    if isinstance(outage, Exception) and failed_to_connect(outage):
        log(logging.WARNING, f"{message}: %s", failure.id, failure.error_class, describe(outage))
        failure = _with_connection_error(failure, outage)
    else:
        log(logging.WARNING, message, failure.id, failure.error_class)
    return replace(
        failure,
        outcome=Outcome.RELEASED,
        delay=timedelta(seconds=min(retry.number, _LONGEST_DELAY)),
        fingerprint=None,
        has_started=attempt.has_begun,
        outages=retry.counts,
    )


def _with_connection_error(failure: UnsuccessfulEnding, outage: Exception) -> UnsuccessfulEnding:
    """Record why the worker couldn't connect, in front of the error that the handler raised."""
    denial_class = classify_denial(outage)
    return replace(
        failure,
        error_class=class_path(denial_class()),
        error_message=storable(f"{failure.error_class}: {failure.error_message}", MAX_MESSAGE),
    )


def requeue_without_process(attempt: Attempt) -> UnsuccessfulEnding:
    """Return an ending that requeues a job for which no process could be started."""
    job_id, fence_token = attempt.key
    retry = next_free_retry(attempt.context, "processless")
    return UnsuccessfulEnding(
        id=job_id,
        fence_token=fence_token,
        outcome=Outcome.RELEASED,
        delay=timedelta(seconds=max(_PROCESS_DELAY, min(retry.number, _LONGEST_DELAY))),
        error_class=class_path(NoChildProcess()),
        error_message="No process could be started.",
        outages=retry.counts,
    )


def uncounted_after_shutdown(attempt: Attempt, failure: UnsuccessfulEnding) -> UnsuccessfulEnding:
    """Like ``uncounted_if_outage``, for a failure that a shutdown's signal has caused."""
    retry = next_free_retry(attempt.context, SHUTDOWN)
    if attempt.runs_once or not retry.is_allowed:
        return failure
    return replace(
        failure,
        outcome=Outcome.RELEASED,
        # Retry even if the job's retry_on or discard_on option rules out this class of error.
        may_retry=True,
        delay=timedelta(0),
        fingerprint=None,
        outages=retry.counts,
    )


def may_repeat(attempt: Attempt, failure: UnsuccessfulEnding) -> bool:
    """Return whether a handler that has started and failed may be called again."""
    return failure.may_retry and not attempt.runs_once


def _free_retry_cause(
    attempt: Attempt,
    failure: UnsuccessfulEnding,
    error: BaseException,
    outage: BaseException | None,
) -> str | None:
    """Return the cause under which to count a free retry, or None if the failure gets none."""
    if not attempt.has_begun:
        # The handler wasn't called, so even a job that runs only once may try again.
        if outage or isinstance(error, JobInterrupted):
            return "unstarted"
        return None
    if outage is None or not may_repeat(attempt, failure):
        return None
    return "refused" if failed_to_connect(outage) else "interrupted"


def _is_outage(error: BaseException, attempt: Attempt) -> bool:
    """Return whether an error means that the job's own database was unavailable."""
    if not is_unavailable(error) or (connection := find_failed_connection(error)) is None:
        return False
    # PgBouncer closes the connection to refuse a transaction, and would do so in every retry.
    if "in statement pooling mode" in str(error):
        return False
    failed_settings = connection.settings_dict
    job_settings = connections.settings[attempt.context.database]
    is_job_database = all(
        failed_settings[key] == job_settings[key] for key in ("HOST", "PORT", "NAME", "USER")
    )
    # A timeout that interrupts a query breaks the connection too, but that is no outage.
    is_timeout = any(isinstance(cause, JobTimeout) for cause in error_chain(error))
    return is_job_database and not (is_timeout or attempt.handler_context._is_cut_short)
