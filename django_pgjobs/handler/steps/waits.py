"""Waits: steps that suspend the job until a time, a message, or the end of other jobs.

A wait that isn't over ends the attempt like a snooze until its deadline, so a timeout resumes the
job as it would any delayed job. The sender of a message and maintenance/unblocking/steps.py make
the job pending earlier. The handler then runs again from the top, and calls the wait again.

So each function here has the same outline. It looks its step up in the *journal*, which stores the
job's steps. If the step has no result yet, it either suspends the job, which raises, or stores the
result. A *topic* is a message name that ``receive(on=…)`` listens to.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from functools import partial
from typing import Any, Final, NoReturn

from django.db import OperationalError, connections, transaction
from psycopg.errors import LockNotAvailable

from ...arguments.payloads import encode
from ...conf import LONGEST_DURATION, get_settings
from ...exceptions import EncryptionKeyMissing, ShardUnavailable, StepError
from ...parsing import (
    Duration,
    ParseError,
    parse_datetime,
    parse_duration,
    parse_id,
    short_repr,
)
from ...shards import ask_for
from ...states import JobStatus
from ...store.gates.dependencies import EndedParent
from ...store.operations.administer import limit_lock_wait
from ...store.steps.step_rows import (
    AwaitedState,
    Step,
    Wait,
    begin_wait,
    check_awaited,
    close_message,
    read_awaited,
    read_awaited_end,
    wait_for_streams,
)
from ...utils.clock_lead import clock_lead
from ..results import decode_child, decode_parent, with_key_orders
from .journal import MAX_BYTES, Journal
from .records import Records
from .values import name_problem

logger = logging.getLogger("django_pgjobs.worker")

#: How long a wait lasts, or when it ends.
Deadline = Duration | date

#: The size limit for the outcomes of a batch.
MAX_OUTCOME_BYTES: Final = 16 * 1024 * 1024

#: Waits store large results until all steps take this many bytes. The rest is for later steps.
_LARGE_RESULTS_UNTIL_BYTES: Final = MAX_BYTES // 2

#: How long a timed-out wait blocks on a sender's open transaction, and when it checks again. The
#: sender's commit resumes the job earlier.
_LOCK_TIMEOUT: Final = "100ms"
_RETRY_TIMEOUT_AFTER: Final = timedelta(seconds=5)

#: The maintenance process sees only its own shard, so the waiting job has to check for itself.
_POLL_OTHER_SHARD_EVERY: Final = timedelta(minutes=1)

#: During a deploy, a message can arrive before the code that waits for it. So ``receive``
#: looks at an unread message again after this time, and then whenever its age has doubled.
_RECHECK_UNREAD_AFTER: Final = timedelta(seconds=10)

_DELETED: Final = "was purged or is past its retention, so its outcome is unknown"


@dataclass(frozen=True, slots=True)
class Message:
    """The result of ``context.receive()``.

    Attributes:
        arrived: False if the wait timed out.
        value: the value that was sent, or None after a timeout.
        name: the name that it was sent with, or None after a timeout.
    """

    arrived: bool
    value: Any = None
    name: str | None = field(default=None, compare=False)


def sleep(journal: Journal, name: str, duration: Deadline) -> None:
    """Return once ``duration`` has passed since the job first got here."""
    step = journal.enter(name, "sleep")
    if step.result is None:
        deadline = step.deadline
        # A wait that isn't stored yet has no time_left.
        if step.time_left is None or step.time_left > timedelta(0):
            wait = _store_wait(journal.records, step, duration)
            _suspend_until_deadline(journal, step, wait)
            deadline = wait.ends_at
        journal.defer_end(step, lambda: deadline)
        journal.records.finish(step, "null")


def receive(
    journal: Journal, name: str, on: str | Sequence[str] | None, timeout: Deadline | None
) -> Message:
    """Return the oldest unread message, once there is one or the wait has timed out."""
    records = journal.records
    step = journal.enter(name, "receive")
    if step.result is None:
        # step.message is the name of the message that this wait has taken, if any.
        if step.message is None:
            step.topics = None if on is None else _parse_topics(name, on)
        wait = _store_wait(records, step, timeout)
        if wait.message is None:
            # Suspend until the deadline, or until it is time to recheck an unread message.
            # unread_for is the age of the job's newest unread message, whatever its name.
            at_most = LONGEST_DURATION if wait.unread_for is None else wait.unread_for
            _suspend_until_deadline(journal, step, wait, max(at_most, _RECHECK_UNREAD_AFTER))
            # The deadline has passed. Let open transactions commit their messages, and look again.
            records.persist(lambda: _wait_for_senders(journal, step))
            wait = _store_wait(records, step, timeout)
        journal.defer_end(step, lambda: wait.ends_at)
        step = replace(step, message=wait.message, timed_out=wait.message is None)
        try:
            text = encode(records.decrypt(wait.message or name, wait.payload or "null"))
        except EncryptionKeyMissing:
            # Store that the wait has ended. The worker requeues the job with a delay, and a wait
            # that is still open would resume it at once, because its message is there.
            records.write(step)
            raise
        step = records.finish(step, text)
    if step.timed_out:
        return Message(arrived=False)
    # A further message on a topic is stored as "topic#key", so strip that suffix.
    sent_name = step.message or name
    topics = step.topics or [name]
    topic = sent_name if sent_name in topics else sent_name.rpartition("#")[0]
    return Message(arrived=True, value=records.read(step), name=topic)


def wait_for(
    journal: Journal, name: str, kind: str, awaited: object, timeout: Deadline | None
) -> list[EndedParent] | None:
    """Return the outcomes of a job or a batch once it has finished, or None after the timeout."""
    records = journal.records
    awaited_id = _parse_awaited_id(name, kind, awaited)
    step = journal.enter(name, kind, awaited_id)
    if step.result is None:
        # A wait that has ended lacks its result only if one of its jobs was erased.
        if step.has_ended:
            step = _read_again(journal, step, awaited_id)
        else:
            step = _end_wait(journal, step, awaited_id, timeout)
    if step.timed_out:
        return None
    decode = decode_parent if step.unsuccessful is None else decode_child
    return [decode(*outcome) for outcome in records.decrypt(step.name, step.result or "[]")]


def _end_wait(journal: Journal, step: Step, awaited_id: int, timeout: Deadline | None) -> Step:
    """Store the outcomes or the timeout of a wait for jobs. Suspend the job until there is one."""
    records = journal.records
    shard, outcomes = _read_outcomes(records, step, awaited_id)
    is_on_this_shard = shard == records.connection.alias
    # _read_outcomes() changes the id if the awaited job has been superseded.
    awaits_successor = step.awaited_id != awaited_id
    deadline = step.deadline
    if outcomes is None or not step.is_stored or awaits_successor:
        wait = _store_wait(records, step, timeout, is_watched=is_on_this_shard)
        if outcomes is None:
            at_most = LONGEST_DURATION if is_on_this_shard else _POLL_OTHER_SHARD_EVERY
            _suspend_until_deadline(journal, step, wait, at_most)
            deadline = wait.ends_at
    if shard is None or outcomes is None:
        journal.defer_end(step, lambda: deadline)
        return records.finish(replace(step, timed_out=True), "null")
    read_end = partial(records.persist, lambda: read_awaited_end(connections[shard], step))
    journal.defer_end(step, read_end)
    unsuccessful = {
        job_id: status
        for job_id, _name, status, _result, _error in json.loads(outcomes)
        if status != JobStatus.COMPLETED
    }
    return records.finish(replace(step, unsuccessful=json.dumps(unsuccessful)), outcomes)


def _read_again(journal: Journal, step: Step, awaited_id: int) -> Step:
    """Store a wait's outcomes again after an erasure, with the statuses that it has returned."""
    records = journal.records
    if step.timed_out:
        return records.finish(step, "null")
    _shard, outcomes = _read_outcomes(records, step, awaited_id)
    if outcomes is None:
        # One of the jobs has been redriven, or its shard is down.
        journal.suspend(step.name, _POLL_OTHER_SHARD_EVERY)
    statuses = json.loads(step.unsuccessful or "{}")
    as_returned = [
        [job_id, name, statuses[str(job_id)], None, error]
        if str(job_id) in statuses
        else [job_id, name, status, result, error]
        for job_id, name, status, result, error in json.loads(outcomes)
    ]
    return records.finish(step, encode(as_returned))


def _parse_topics(name: str, on: object) -> list[str]:
    # An empty collection is taken for a single topic, which is invalid.
    topics: list[Any] = [on]
    if isinstance(on, list | tuple | set | frozenset) and on:
        topics = list(on)
    for topic in topics:
        if problem := name_problem(topic):
            raise StepError(f"Step {name!r} has an invalid `on`. {problem}")
    return topics


def _parse_deadline(step: Step, deadline: Deadline | None) -> timedelta | datetime | None:
    """Validate the deadline of a new wait. A stored wait keeps its own."""
    if step.is_stored or (deadline is None and step.kind != "sleep"):
        return None
    try:
        if isinstance(deadline, date):
            return clock_lead.to_database_time(parse_datetime(deadline))
        return min(max(parse_duration(deadline), timedelta(0)), LONGEST_DURATION)
    except ParseError as error:
        raise StepError(f"Step {step.name!r} takes a duration or a datetime. {error}") from None


def _store_wait(
    records: Records, step: Step, deadline: Deadline | None, *, is_watched: bool = False
) -> Wait:
    """Store a wait unless it exists, and return its remaining time and any message for it.

    ``is_watched`` means that the awaited job or batch is on this shard, whose maintenance process
    resumes the job when that has finished.
    """
    timeout = _parse_deadline(step, deadline)
    attempt = records.job_id, records.fence_token
    wait = records.persist(
        lambda: begin_wait(records.connection, *attempt, step, timeout, is_watched=is_watched)
    )
    if wait is None:
        raise records.lost()
    return wait


def _suspend_until_deadline(
    journal: Journal, step: Step, wait: Wait, at_most: timedelta = LONGEST_DURATION
) -> None:
    """Suspend the job for up to ``at_most``. Return only if the wait's deadline has passed."""
    delay = at_most if wait.time_left is None else min(wait.time_left, at_most)
    if delay > timedelta(0):
        journal.suspend(step.name, delay)


def _wait_for_senders(journal: Journal, step: Step) -> None:
    """Return once each message that was accepted before the deadline is committed or gone.

    This also *closes* the message's name, so that a later ``send()`` is refused. If a sender's
    transaction stays open for too long, the job is suspended and checks again.
    """
    records = journal.records
    connection = records.connection
    topics = step.topics or [step.name]
    try:
        with transaction.atomic(using=connection.alias):
            previous = limit_lock_wait(connection, timeout=_LOCK_TIMEOUT)
            for topic in topics:
                if not close_message(connection, records.job_id, records.fence_token, topic):
                    raise records.lost()
            # Also wait for the transactions that have sent further messages on these topics.
            wait_for_streams(connection, records.job_id, topics)
            limit_lock_wait(connection, timeout=previous)
            # With ``on``, undo the closing, because later waits may receive on the same topics.
            transaction.set_rollback(step.topics is not None, using=connection.alias)
    except OperationalError as error:
        if not isinstance(error.__cause__, LockNotAvailable):
            raise
    else:
        return
    # The sender was told that the message is accepted, and may still commit.
    journal.suspend(step.name, _RETRY_TIMEOUT_AFTER)


def _read_outcomes(records: Records, step: Step, awaited_id: int) -> tuple[str | None, str | None]:
    """Return the shard of what a step waits for, and its encoded outcomes if it has finished.

    Both are None while the job or batch may be on an unreachable shard, so the wait goes on. A
    step that waits for a superseded job is changed to wait for its successor.
    """

    def read() -> tuple[str, AwaitedState] | None:
        alias = get_settings().database
        # Try the cheap check for unfinished jobs first. read_awaited() queries every history
        # partition, and planning that takes longer than the rest of a wait.
        awaited = check_awaited(connections[alias], records.job_id, step) or read_awaited(
            connections[alias],
            step,
            max_bytes=MAX_OUTCOME_BYTES,
            large_bytes=get_settings().max_payload_bytes,
            room_for_large=min(MAX_OUTCOME_BYTES, _LARGE_RESULTS_UNTIL_BYTES - records.size),
        )
        return (alias, awaited) if awaited.is_known else None

    try:
        # ask_for() calls read() on each shard until one knows the job or batch.
        answer = records.persist(lambda: ask_for(awaited_id, read))
    except ShardUnavailable as error:
        logger.warning(
            "A wait could not be checked, because a shard is unreachable: id=%s shards=%s",
            records.job_id,
            ",".join(error.errors),
        )
        return None, None
    if answer is None:
        _refuse(step, f"it doesn't exist, or {_DELETED}")
    alias, awaited = answer
    if awaited.successor_id:
        step.follow(awaited.successor_id)
        return _read_outcomes(records, step, awaited.successor_id)
    if awaited.is_circular:
        _refuse(step, "it is or contains this job or a job of its group, so it would never finish")
    if awaited.has_lost_jobs:
        _refuse(step, f"one of its jobs {_DELETED}")
    if awaited.size > MAX_OUTCOME_BYTES:
        _refuse(step, f"its results take more than {MAX_OUTCOME_BYTES} bytes")
    return alias, records.persist(partial(_with_key_orders, awaited.outcomes, alias))


def _with_key_orders(text: str | None, alias: str) -> str | None:
    """Restore the order of the results' keys in encoded outcomes, if there are any."""
    if text is None:
        return None
    outcomes = json.loads(text)
    stored = {job_id: result for job_id, _name, _status, result, _error in outcomes}
    results = with_key_orders(stored, alias)
    if all(results[job_id] is result for job_id, result in stored.items()):
        return text
    return encode(
        [
            [job_id, name, status, results[job_id], error]
            for job_id, name, status, _result, error in outcomes
        ]
    )


def _refuse(step: Step, reason: str) -> NoReturn:
    raise StepError(f"Step {step.name!r} can't wait for {step.kind} {step.awaited_id}: {reason}.")


def _parse_awaited_id(name: str, kind: str, awaited: object) -> int:
    try:
        return parse_id(awaited)
    except ParseError:
        raise StepError(
            f"Step {name!r} takes the id of a {kind}, not {short_repr(awaited)}. Enqueue in a "
            "step that returns the id."
        ) from None
