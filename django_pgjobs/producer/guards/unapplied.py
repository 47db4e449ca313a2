"""Warnings about options that an enqueue accepts, but doesn't apply.

That happens when a job with the same unique key exists. An ordinary enqueue then returns that job,
unchanged. One with ``replace`` or ``debounce`` updates the job's arguments, but leaves most of its
options as they are. ``job.given`` has the options that the caller passed to ``using()``.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final

from ...schema.job_meta import DATA, TAGS, read_meta
from ...store.enqueue import NewJob
from ...store.execute import Executor
from ...store.keys.unique_keys import StoredOptions, read_options
from ..enqueue_requests import EnqueueRequest
from ..options import EnqueueOptions, to_aware_utc

logger = logging.getLogger("django_pgjobs")

_CHECKED: Final = (
    "at",
    "delay",
    "expires",
    "queue",
    "priority",
    "max_attempts",
    "tags",
    "meta",
    "unique_key",
)
_URGENCY_OPTIONS: Final = frozenset({"at", "delay", "queue", "priority"})

#: The job names that ``warn_if_duplicate_ignored_options`` has reported.
_reported: Final[set[str]] = set()


def given_options(options: EnqueueOptions) -> dict[str, Any]:
    """Return the options that the caller passed, among those that a duplicate may ignore."""
    values = {name: getattr(options, name) for name in _CHECKED}
    return {name: value for name, value in values.items() if value not in (None, ())}


def warn_unapplied(name: str, options: str, reason: str) -> None:
    """Log that the job called ``name`` didn't get some options."""
    logger.warning("An enqueue of %s did not apply %s. %s", name, options, reason)


def warn_if_replace_ignored_options(
    connection: Executor, requests: Iterable[EnqueueRequest]
) -> None:
    """Warn if a replaced job took the new arguments, but kept its old options."""
    replaced = {
        request.handle.id: request.job
        for request in requests
        if request.handle.outcome == "replaced" and _has_options_besides_key(request.job)
    }
    if not replaced:
        return
    for row in read_options(connection, replaced):
        job = replaced[row.id]
        if ignored := _ignored_by_replace(job, row):
            advice = "To change that, cancel it and enqueue another."
            warn_unapplied(
                job.job_name, ", ".join(ignored), f"Job {row.id} keeps its own. {advice}"
            )
        if "max_attempts" in (job.given or ()):
            _warn_about_attempts(job.job_name, job.max_attempts)
        if job.sets_time and row.expires_at and row.expires_at <= row.scheduled_at:
            message = "Job %d (%s) now expires before it is due. Pass a later expires."
            logger.warning(message, row.id, job.job_name)


def warn_if_duplicate_ignored_options(
    connection: Executor, requests: Iterable[EnqueueRequest]
) -> None:
    """Warn, once per job name, if a duplicate asked for another time, queue or priority."""
    duplicates = {}
    for request in requests:
        job = request.job
        if not job.given or request.handle.outcome != "found":
            continue
        is_replace_or_debounce = job.key_policy and job.key_policy.replaces
        if is_replace_or_debounce or job.job_name in _reported:
            continue
        if _URGENCY_OPTIONS.intersection(job.given):
            duplicates[request.handle.id] = job
    if not duplicates:
        return
    for row in read_options(connection, duplicates):
        job = duplicates[row.id]
        if job.job_name not in _reported and (ignored := _ignored_by_duplicate(job, row)):
            _reported.add(job.job_name)
            reason = (
                f"It is a duplicate of job {row.id}, which keeps its own. Use another key for "
                "a second job, or reschedule() for a new time. This is logged only once."
            )
            warn_unapplied(job.job_name, ", ".join(ignored), reason)


def _has_options_besides_key(job: NewJob) -> bool:
    return any(name != "unique_key" for name in job.given or ())


def _ignored_by_duplicate(job: NewJob, row: StoredOptions) -> Sequence[str]:
    """Return the passed options for time, queue and priority that the existing job differs in."""
    due = to_aware_utc(row.scheduled_at)
    now = datetime.now(UTC)
    # A retry overwrites the time that the job was enqueued for.
    is_unstarted = row.started_at is None
    delay = due.astimezone(UTC) - to_aware_utc(row.created_at)
    differs = {
        # All times in the past are alike.
        "at": is_unstarted and max(job.scheduled_at or now, now) != max(due, now),
        "delay": is_unstarted and delay != job.delay,
        "queue": job.queue != row.queue,
        "priority": job.priority != row.priority,
    }
    return [name for name in job.given or () if differs.get(name)]


def _ignored_by_replace(job: NewJob, row: StoredOptions) -> Sequence[str]:
    """Return the passed options that the replaced job, ``row``, didn't get."""
    passed_options = job.given or {}
    old_meta = read_meta(row.meta)
    new_meta = read_meta(job.meta)
    # A time or an expiry is always applied.
    was_applied = {
        "queue": job.queue == row.queue,
        "priority": job.priority == row.priority,
        "tags": set(new_meta.get(TAGS, ())) <= set(old_meta.get(TAGS, ())),
        # The values of META_PROCESSORS, such as a request id, are expected to differ.
        "meta": all(
            old_meta.get(DATA, {}).get(key) == new_meta.get(DATA, {}).get(key)
            for key in passed_options.get("meta", ())
        ),
    }
    return [name for name in passed_options if not was_applied.get(name, True)]


# Warn only once. A producer may not be allowed to read the stored max_attempts, so it can't
# compare the two values, and they are usually the same.
@lru_cache(maxsize=1000)
def _warn_about_attempts(name: str, max_attempts: int) -> None:
    reason = "A job that gets new arguments keeps its own, which may differ."
    warn_unapplied(name, f"max_attempts={max_attempts}", reason)
