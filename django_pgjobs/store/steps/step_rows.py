"""Steps: the recorded progress of a job, and its waits.

A *wait* is a step at which the job is suspended until something happens. Its ``kind`` says what
that is: ``sleep`` for a time, ``receive`` for a message, and ``job`` or ``batch`` for the end of
the *awaited* job or batch. An ordinary step has the kind ``step``. A message's *topic* is the name
that it was sent with. schema/tables/steps.sql explains each column.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ..execute import Executor, JobId, Send, execute, fetch_rows, fetch_value, fetch_values, run
from ..run.handlers import has_transaction, recheck_job

#: The kind of a row that holds the answer of ``context.patched()``.
PATCH: Final = "patch"


@dataclass(slots=True)
class Step:
    """A step of a job. ``result`` is its stored value, or None if it has not finished.

    ``is_started``: it runs at most once, and has been started since the job's last redrive.
    """

    name: str
    kind: str
    position: int
    awaited_id: int | None = None
    timed_out: bool = False
    result: str | None = None
    error: str | None = None
    retries: int = 0
    #: The names of the messages that it waits for; None for its own name.
    topics: list[str] | None = None
    #: The name of the message that it has received. A wait for a job has no message. If it has
    #: moved on to that job's successor, this holds the id that the handler asked for, as text.
    message: str | None = None
    #: The time until a wait's deadline, or until a failed step's retry.
    time_left: timedelta | None = None
    has_ended: bool = False
    #: It was read from the database, so an earlier attempt has reached it.
    is_stored: bool = False
    is_started: bool = False
    stopped_early: bool = False
    #: It is unfinished, and the handler has returned without reaching it.
    is_unreached: bool = False
    #: The base class that a replay raises, if the class of its exception is missing.
    replayed_as: str | None = None
    deadline: datetime | None = None
    #: Another task or thread than the handler's own has called it. None if that is unknown.
    is_parallel: bool | None = None
    #: It runs at most once, and its function saw a cancellation.
    saw_cancellation: bool = False
    #: For a wait that has returned outcomes, the statuses other than completed, as JSON by id.
    unsuccessful: str | None = None

    @property
    def is_unfinished(self) -> bool:
        """Whether the next attempt would call its function, as in models.steps.is_unfinished."""
        return self.kind == "step" and (self.result is None or self.stopped_early)

    @property
    def requested_id(self) -> int | None:
        """The id that the handler asked to wait for, even if the wait has moved to a successor."""
        return int(self.message) if self.kind == "job" and self.message else self.awaited_id

    def follow(self, successor_id: int) -> None:
        """Wait for the job that has superseded the awaited one. ``message`` keeps the given id."""
        self.message = str(self.requested_id)
        self.awaited_id = successor_id

    @property
    def size(self) -> int:
        """The bytes that its values take."""
        return len((self.error or self.result or "").encode())


@dataclass(frozen=True, slots=True)
class SavedStep:
    """The state of a job that has just finished a step.

    ``has_failures`` means that earlier attempts have failed or were lost. ``reset_attempts``
    clears their count.
    """

    cancel_requested: bool
    has_failures: bool


@dataclass(frozen=True, slots=True)
class Wait:
    """The state of a wait and its messages.

    Attributes:
        time_left: the time until its deadline; None if it has none.
        message: the name of the oldest unread message for it, if any. ``payload`` is its value.
        ends_at: when that message was sent, or else the deadline.
        unread_for: for a ``receive``, the age of the job's newest unread message of any name.
    """

    time_left: timedelta | None
    message: str | None
    payload: str | None
    ends_at: datetime | None
    unread_for: timedelta | None


@dataclass(frozen=True, slots=True)
class AwaitedState:
    """The state of a job or batch that a job waits for.

    Attributes:
        is_known: it exists.
        has_lost_jobs: one of its jobs was deleted without its status being saved.
        size: the size of the outcomes.
        outcomes: a JSON array of [id, name, status, result, error]; None if it is unfinished, or
            if they are too large.
        successor_id: the job that has superseded it, if any.
        is_circular: the wait could never end. See ``check_awaited``.
    """

    is_known: bool = True
    has_lost_jobs: bool = False
    size: int = 0
    outcomes: str | None = None
    successor_id: int | None = None
    is_circular: bool = False


@dataclass(frozen=True, slots=True)
class ReviewedWait:
    """A message or a wait. ``is_awaited`` is true if its job should be resumed."""

    job_id: int
    name: str
    is_awaited: bool


def read_steps(connection: Executor, job_id: int) -> list[Step]:
    """Return a job's steps."""
    return fetch_rows(connection, "steps/read_steps", {"job_id": job_id}, Step)


def find_jobs_with_steps(connection: Executor, ids: Sequence[JobId]) -> list[JobId]:
    """Return those of the jobs that have any step or wait."""
    return fetch_values(connection, "steps/find_jobs_with_steps", {"ids": list(ids)})


def save_step(
    connection: Executor,
    job_id: int,
    fence_token: int,
    step: Step,
    duration: timedelta,
    *,
    send: Send = run,
) -> SavedStep | None:
    """Record a finished step; return None if the lease is lost."""
    params = _step_params(job_id, fence_token, step) | {
        "duration": duration,
        "timed_out": step.timed_out,
        "result": step.result,
        "error": step.error,
        "retries": step.retries,
        "message": step.message,
        "unsuccessful": step.unsuccessful,
        "backoff": _seconds(step.time_left) if step.error else None,
    }
    rows = send(connection, "steps/save_step", params)
    if not rows:
        return None
    ((cancel_requested, has_failures, keeps_snapshot),) = rows
    # At REPEATABLE READ or above, the statement saw the job as it was when the transaction began.
    # So check again whether the lease is lost or a cancellation was requested.
    if keeps_snapshot and has_transaction(connection):
        rechecked = recheck_job(connection, job_id, fence_token)
        if not rechecked:
            return None
        cancel_requested = rechecked[0]
    return SavedStep(cancel_requested, has_failures)


def begin_wait(
    connection: Executor,
    job_id: int,
    fence_token: int,
    step: Step,
    timeout: timedelta | datetime | None,
    *,
    is_watched: bool,
) -> Wait | None:
    """Record that an attempt has reached a wait. Return None if the lease is lost.

    ``timeout`` is a duration, a deadline, or None to wait forever. ``is_watched`` means that the
    awaited job or batch is on this shard, so that maintenance can see when it finishes.
    """
    params = _step_params(job_id, fence_token, step) | {
        "timeout": _seconds(timeout),
        "until": timeout if isinstance(timeout, datetime) else None,
        "topics": step.topics and json.dumps(step.topics),
        "awaited_id": step.awaited_id,
        "message": step.message,
        "is_watched": is_watched,
        "is_parallel": step.is_parallel,
    }
    return next(iter(fetch_rows(connection, "steps/begin_wait", params, Wait)), None)


def _seconds(delay: object) -> str | None:
    """Return a timedelta as an interval in seconds, and anything else as None."""
    # Avoid days: the server adds them in its time zone, where one may have 23 hours.
    return f"{delay.total_seconds():f} seconds" if isinstance(delay, timedelta) else None


def _step_params(job_id: int, fence_token: int, step: Step) -> dict[str, object]:
    return {
        "job_id": job_id,
        "fence_token": fence_token,
        "name": step.name,
        "kind": step.kind,
        "position": step.position,
    }


def reset_attempts(connection: Executor, job_id: int, fence_token: int) -> bool:
    """Count attempts from 1 again, unless the row is locked."""
    params = {"job_id": job_id, "fence_token": fence_token}
    return bool(run(connection, "steps/reset_attempts", params))


def is_breaker_open(connection: Executor, job_id: int, breaker: str | None) -> bool:
    """Return whether an open circuit breaker keeps a step's failure from being counted."""
    params = {"job_id": job_id, "breaker": breaker}
    return any(fetch_values(connection, "steps/is_breaker_open", params))


def wait_for_streams(connection: Executor, job_id: int, topics: list[str]) -> None:
    """Wait for the open transactions that have sent a job further messages on these topics."""
    execute(connection, "steps/wait_for_streams", {"job_id": job_id, "topics": topics})


def close_message(
    connection: Executor, job_id: int, fence_token: int, name: str
) -> list[str | None]:
    """Refuse a message from now on, because its wait has timed out.

    Return ``[message]``, or ``[]`` if the lease is lost.
    """
    params = {"job_id": job_id, "fence_token": fence_token, "name": name}
    return fetch_values(connection, "steps/close_message", params)


def check_awaited(connection: Executor, job_id: int, step: Step) -> AwaitedState | None:
    """Return the state of the job or batch that a step waits for, or None if it has finished."""
    params = {"job_id": job_id, "awaited_id": step.awaited_id, "kind": step.kind}
    # A wait is circular if it is for the waiting job itself or a job of its group, or for a batch
    # that has one of them.
    (is_circular,) = fetch_values(connection, "steps/check_awaited", params)
    return None if is_circular is None else AwaitedState(is_circular=is_circular)


def read_awaited(
    connection: Executor, step: Step, *, max_bytes: int, large_bytes: int, room_for_large: int
) -> AwaitedState:
    """Return the outcomes of the job, or of the batch's members, that a step waits for.

    If they take more than ``room_for_large``, results of more than ``large_bytes`` are left out.
    """
    params = {
        "awaited_id": step.awaited_id,
        "kind": step.kind,
        "max_bytes": max_bytes,
        "large_bytes": large_bytes,
        "room_for_large": room_for_large,
    }
    return fetch_rows(connection, "steps/read_awaited", params, AwaitedState)[0]


def read_awaited_end(connection: Executor, step: Step) -> datetime | None:
    """Return when the job or batch that a step waits for has finished, if its history says so."""
    params = {"awaited_id": step.awaited_id, "kind": step.kind}
    ended_at: datetime | None = fetch_value(connection, "steps/read_awaited_end", params)
    return ended_at


def resume_jobs(connection: Executor, waits: Sequence[tuple[int, str]]) -> list[str]:
    """Make suspended jobs pending, and return their queues.

    Each of ``waits`` is a job's id, and the name of its wait or of a message that it receives.
    """
    params = {"ids": [job_id for job_id, _ in waits], "names": [name for _, name in waits]}
    return fetch_values(connection, "steps/resume_jobs", params)


def review_messages(connection: Executor, *, limit: int) -> list[ReviewedWait]:
    """Examine new messages, to find those whose job is still suspended."""
    return fetch_rows(connection, "steps/review_messages", {"limit": limit}, ReviewedWait)


def review_waits(connection: Executor, *, after: int, limit: int) -> list[ReviewedWait]:
    """Examine the waits for jobs and batches, to find those that are over.

    It reads one page, which starts at the first waiting job with an id above ``after``.
    """
    return fetch_rows(
        connection, "steps/review_waits", {"after": after, "limit": limit}, ReviewedWait
    )


def rewind_steps(connection: Executor, job_id: int, name: str) -> list[str]:
    """Delete a step and the later ones; return their names."""
    return fetch_values(connection, "steps/rewind_steps", {"job_id": job_id, "name": name})


def delete_steps(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> None:
    """Delete the steps, messages, output and keys of the jobs in a partition with these bounds."""
    execute(connection, "steps/delete_steps", {"starts_at": starts_at, "ends_at": ends_at})
