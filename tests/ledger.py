"""Ledger: a file outside the database in which processes record events, to check the tables.

Each line is a JSON object with ``event``, ``tenant`` and ``at``, the time just before it was
written. PostgreSQL runs on the same host, so its timestamps come from the same clock. A search may
add events of its own. ``read_ledger`` collects these::

    start, end               of a handler, with its job, claim and pid
    begun                    a transaction began to enqueue under a token
    intended                 it is about to commit its jobs
    committed, rolled_back   its end
    gates                    what a job has to wait for
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from time import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import psycopg

    from django_pgjobs import JobContext

#: Environment variable with the path of the file.
VARIABLE = "PGJOBS_TEST_LEDGER"

#: Its name in the folder of a site.
NAME = "ledger"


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


def folder() -> Path:
    """Return the folder of the site that this process belongs to."""
    return Path(os.environ[VARIABLE]).parent


def append(path: Path, text: str) -> int:
    """Append to a file in one write, which a kill cannot split; return the new size."""
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(descriptor, text.encode())
        return os.lseek(descriptor, 0, os.SEEK_CUR)
    finally:
        os.close(descriptor)


def write(event: str, tenant: int | None = None, **fields: Any) -> None:
    """Add a line to the ledger of this process."""
    line = {"event": event, "tenant": tenant, "at": time(), **fields}
    append(Path(os.environ[VARIABLE]), json.dumps(line) + "\n")


def follow(path: Path) -> Iterator[list[dict[str, Any]]]:
    """Yield the lines that were added since the previous time; none while there is no file."""
    while not path.exists():
        yield []
    position = 0
    while True:
        with path.open("rb") as file:
            file.seek(position)
            # A reader can see the beginning of a line that is being written.
            complete, newline, _ = file.read().rpartition(b"\n")
        position += len(complete) + len(newline)
        yield [json.loads(line) for line in complete.splitlines()]


def read(path: Path) -> list[dict[str, Any]]:
    """Return the lines of a ledger."""
    return next(follow(path))


def note(context: JobContext, event: str) -> None:
    """Record the start (``start``) or the end (``end``) of a handler."""
    write(event, job=context.id, claim=context.claims, pid=os.getpid())


def note_enqueue(verdict: str, token: str, jobs: Iterable[int] = ()) -> None:
    """Record the state of a transaction that enqueues."""
    write(verdict, token=token, jobs=list(jobs))


def note_gates(token: str, job_id: int, gates: Gates) -> None:
    """Record the gates of a job that is about to be committed."""
    write("gates", token=token, job=job_id, gates=asdict(gates))


def read_ledger(path: Path) -> Ledger:
    """Return what the ``note`` functions have recorded."""
    ledger = Ledger()
    for line in read(path):
        match event := line["event"]:
            case "start" | "end":
                ledger.events.append(Noted(line["job"], line["claim"], event, line["pid"]))
            case "gates":
                ledger.gates.append((line["token"], line["job"], Gates(**line["gates"])))
            case "begun" | "intended" | "committed" | "rolled_back":
                enqueue = ledger.enqueues.setdefault(line["token"], Enqueue())
                enqueue.verdict = event
                enqueue.jobs = tuple(line["jobs"]) or enqueue.jobs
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
