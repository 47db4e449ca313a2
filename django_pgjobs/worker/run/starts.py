"""Record the start of jobs that run at most once. See store/sql/fragments/starts.sql."""

from __future__ import annotations

from collections.abc import Sequence
from time import perf_counter, sleep
from typing import Final

from django.db import Error, connections

from ...definitions.attempts.persistence import retry_write
from ...exceptions import JobInterrupted
from ...store.finish import start_attempts
from ..attempts import Attempt, Phase

#: Seconds before each try. The heartbeat may have locked a row for a moment.
_PAUSES: Final = (0.0, 0.01, 0.05, 0.2)


def needing_start(attempts: Sequence[Attempt]) -> list[Attempt]:
    """Return the attempts whose start the worker must record before it calls the handler."""
    return [one for one in attempts if one.job.max_attempts == 1 and not one.acknowledges_early]


def record_starts(attempts: Sequence[Attempt]) -> None:
    """Record the start of attempts that share a handler call.

    This uses the handler's connection, so a job doesn't start only to fail at its first query.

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
            # One retry replaces a stale connection. In an outage, the job waits in its queue.
            if len(retry_write(lambda: start_attempts(connection, keys), [0.0])) == len(keys):
                if not (connection.autocommit or connection.in_atomic_block):
                    connection.commit()
                return
    except Error as error:
        raise JobInterrupted(f"The job's start could not be recorded: {error}") from error
    raise JobInterrupted("The job could not start: its lease is lost, or its row is locked.")


def begin(attempts: Sequence[Attempt]) -> None:
    """Note that the handler is called next. Raises JobInterrupted if it is too late for that."""
    for attempt in attempts:
        attempt.started_at = perf_counter()
        if not attempt.advance(Phase.RUNNING):
            raise JobInterrupted("The job was requeued before its handler was called.")
