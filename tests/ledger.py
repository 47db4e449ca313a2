"""Ledger: a file outside the database in which processes record events, to check the tables.

A line is appended with a single ``write``, so that it is complete or missing, even if the process
is killed.

::

    start 17 2 4711        a handler started the second claim of job 17, in process 4711
    end 17 2 4711          and finished
    begun 5f0c             a transaction began to enqueue under a token
    intended 5f0c 17,18    it is about to commit two jobs
    committed 5f0c 17,18   it has; or rolled_back
    gates 5f0c 17 {…}      what job 17 has to wait for
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import psycopg

from django_pgjobs import JobContext

#: Environment variable with the path of the file.
VARIABLE = "PGJOBS_TEST_LEDGER"


@dataclass(frozen=True, slots=True)
class Noted:
    """The start or the end of a handler."""

    job_id: int
    claim: int
    name: str
    pid: int


@dataclass(slots=True)
class Enqueue:
    """A transaction that enqueued under a token.

    Attributes:
        jobs: those that it was about to commit.
        verdict: its last event: begun, intended, committed or rolled_back.
    """

    jobs: tuple[int, ...] = ()
    verdict: str = "begun"


@dataclass(frozen=True, slots=True, kw_only=True)
class Gates:
    """What a job has to wait for.

    Attributes:
        seats: how many permits it needs from each limit or group, and how many there are.
        line: its group, if it must run after the jobs recorded earlier for that group.
        parents: jobs that must have finished.
        wants_success: the parents must also have succeeded.
    """

    seats: dict[str, tuple[int, int]] = field(default_factory=dict)
    line: str = ""
    parents: list[int] = field(default_factory=list)
    wants_success: bool = False


@dataclass(slots=True)
class Ledger:
    """The events of a ledger."""

    events: list[Noted] = field(default_factory=list)
    enqueues: dict[str, Enqueue] = field(default_factory=dict)
    gates: list[tuple[str, int, Gates]] = field(default_factory=list)


def note(context: JobContext, event: str) -> None:
    """Record the start (``start``) or the end (``end``) of a handler."""
    write(f"{event} {context.id} {context.claims} {os.getpid()}")


def note_enqueue(verdict: str, token: str, jobs: Iterable[int] = ()) -> None:
    """Record the state of a transaction that enqueues."""
    write(f"{verdict} {token} {','.join(map(str, jobs))}")


def note_gates(token: str, job_id: int, gates: Gates) -> None:
    """Record the gates of a job that is about to be committed."""
    write(f"gates {token} {job_id} {json.dumps(asdict(gates))}")


def write(line: str) -> None:
    """Add a line to the ledger of this process."""
    descriptor = os.open(os.environ[VARIABLE], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(descriptor, f"{line}\n".encode())
    finally:
        os.close(descriptor)


def read_ledger(path: Path) -> Ledger:
    """Return the events of a ledger; none if there is no file yet."""
    ledger = Ledger()
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    for line in lines:
        match line.split():
            case [("start" | "end") as name, job_id, claim, pid]:
                ledger.events.append(Noted(int(job_id), int(claim), name, int(pid)))
            case ["gates", token, job_id, *words]:
                ledger.gates.append((token, int(job_id), Gates(**json.loads(" ".join(words)))))
            case [verdict, token, *ids]:
                enqueue = ledger.enqueues.setdefault(token, Enqueue())
                enqueue.verdict = verdict
                if ids:
                    enqueue.jobs = tuple(int(job_id) for job_id in ids[0].split(","))
    return ledger


def fill_executed(connection: psycopg.Connection[Any], events: Iterable[Noted]) -> None:
    """Fill ``ledger.executed`` of ``tests.invariants`` with the events of handlers.

    A claim that is not in the tables gets a token that is not there either.
    """
    with connection.transaction(), connection.cursor() as cursor:
        cursor.execute(
            "CREATE TEMPORARY TABLE noted (job_id bigint, claim integer, event text) "
            "ON COMMIT DROP"
        )
        with cursor.copy("COPY noted FROM STDIN") as copy:
            for event in events:
                copy.write_row((event.job_id, event.claim, event.name))
        cursor.execute(
            """
            INSERT INTO ledger.executed (job_id, fence_token, event)
            SELECT noted.job_id,
                coalesce(attempts.fence_token, finished.fence_token, active.fence_token, -1),
                noted.event
            FROM noted
            LEFT JOIN job_attempts AS attempts
                ON attempts.job_id = noted.job_id AND attempts.claim = noted.claim
            LEFT JOIN jobs_completed AS finished
                ON finished.id = noted.job_id AND finished.claims = noted.claim
            LEFT JOIN jobs_active AS active
                ON active.id = noted.job_id AND active.claims = noted.claim
            """
        )


def fill_enqueued(
    connection: psycopg.Connection[Any], jobs: Iterable[int], rolled_back: Iterable[str] = ()
) -> None:
    """Fill ``ledger.enqueued`` and ``ledger.rolled_back`` of ``tests.invariants``."""
    with connection.cursor() as cursor:
        with cursor.copy("COPY ledger.enqueued (job_id) FROM STDIN") as copy:
            for job_id in jobs:
                copy.write_row((job_id,))
        with cursor.copy("COPY ledger.rolled_back (token) FROM STDIN") as copy:
            for token in rolled_back:
                copy.write_row((token,))
