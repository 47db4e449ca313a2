"""Mark attempts as started, just before execution.py calls their handler.

Every attempt is marked in the worker's memory. A job with ``max_attempts=1`` must never start
twice, so its start is first written to the database too.
"""

from __future__ import annotations

from collections.abc import Sequence
from time import perf_counter, sleep
from typing import Final

from django.db import Error, connections

from ...exceptions import JobInterrupted
from ...handler.persistence import retry_write
from ...store.finish.finishing import start_attempts
from ..attempts import Attempt, Phase

#: Seconds to wait before each try to record a start. The heartbeat may briefly lock the job's row.
_PAUSES: Final = (0.0, 0.01, 0.05, 0.2)


def list_starts_to_record(attempts: Sequence[Attempt]) -> list[Attempt]:
    """Return the attempts whose start the worker must record before it calls the handler."""
    return [
        attempt
        for attempt in attempts
        if attempt.job.max_attempts == 1 and not attempt.acknowledges_early
    ]


def record_starts(attempts: Sequence[Attempt]) -> None:
    """Record the start of jobs that run at most once, and share a handler call.

    This uses the handler's connection. If that is broken, the job keeps its only attempt.
    See store/sql/fragments/starts.sql.

    Raises:
        JobInterrupted: The handler must not be called.
    """
    connection = connections[attempts[0].context.database]
    keys = [attempt.key for attempt in attempts]
    try:
        for pause in _PAUSES:
            sleep(pause)
            if any(attempt.is_lost for attempt in attempts):
                break
            # Retry once without a pause, which replaces a stale connection. Don't wait for an
            # outage to end: the job is requeued, and waits in its queue instead.
            started = retry_write(lambda: start_attempts(connection, keys), pauses=[0.0])
            if len(started) == len(keys):
                if not (connection.autocommit or connection.in_atomic_block):
                    connection.commit()
                return
    except Error as error:
        raise JobInterrupted(f"The job's start could not be recorded: {error}") from error
    raise JobInterrupted("The job could not start: its lease is lost, or its row is locked.")


def begin_attempt(attempts: Sequence[Attempt]) -> None:
    """Mark attempts as running. Raise JobInterrupted if another thread has already ended one."""
    for attempt in attempts:
        attempt.started_at = perf_counter()
        if not attempt.advance(Phase.RUNNING):
            raise JobInterrupted("The job was requeued before its handler was called.")
