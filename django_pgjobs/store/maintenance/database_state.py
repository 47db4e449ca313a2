"""The state of the database, as it is now or as maintenance has found it last."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from inspect import signature
from typing import Any, Self, TypeVar

from ..execute import Executor, execute, run

Record = TypeVar("Record")


@dataclass(frozen=True, slots=True)
class OpenTransaction:
    """Whatever vacuum may have to wait for.

    Attributes:
        kind: ``session``, ``standby``, ``prepared`` or ``slot``.
        name: process id, or the name as a literal of SQL.
        owner: its role, as SQL has it.
        application: that the session has told.
        client: its host; empty on the server itself.
        is_idle: nobody works in it.
        since: of the present state; None where it is not known.
        query: the last statement, its beginning.
        transactions: that have begun since, whose dead rows cannot be removed.
    """

    kind: str
    name: str
    owner: str
    application: str
    client: str
    is_idle: bool
    since: datetime | None
    query: str
    transactions: int


@dataclass(frozen=True, slots=True)
class Blocker:
    """A session that keeps others from the tables of jobs.

    Attributes:
        pid: its process.
        owner: its role, as SQL has it.
        application: that the session has told.
        client: its host; empty on the server itself.
        table_name: that it has locked as a whole; empty if it has only locked rows.
        waiting: sessions that wait for it.
        since: others wait, or its transaction is open; None where that is not known.
        query: the last statement, its beginning.
    """

    pid: int
    owner: str
    application: str
    client: str
    table_name: str
    waiting: int
    since: datetime | None
    query: str


@dataclass(frozen=True, slots=True)
class UnusedSlot:
    """A replication slot that nobody reads, and the WAL that is kept for it."""

    name: str
    bytes: int


@dataclass(frozen=True, slots=True)
class Connections:
    """Connections to the server: in use, those of workers, and how many there may be."""

    used: int
    workers: int
    allowed: int


@dataclass(frozen=True, slots=True)
class JobsTable:
    """The table of unfinished jobs: its rows by the statistics, its size, and its last vacuum."""

    live: int
    dead: int
    bytes: int
    index_bytes: int
    vacuumed_at: datetime | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerState:
    """The state of the server and its sessions, which can be read while tables are locked.

    Attributes:
        age: of these facts.
        open: transactions, the oldest first.
        blockers: of the tables of jobs, the oldest first.
        unused_slots: of replication.
        connections: to the server.
        oldest_id: transaction ids that have been given out since the oldest that is not frozen.
        notifications: used share of the queue of NOTIFY.
        role: that the project connects as, as SQL has it.
        restricted_role: the role that has looked, if sessions of others were hidden from it.
        timeouts: settings of its connections, in milliseconds; 0 for none.
    """

    age: timedelta
    open: list[OpenTransaction]
    blockers: list[Blocker]
    unused_slots: list[UnusedSlot]
    connections: Connections
    oldest_id: int
    notifications: float
    role: str
    restricted_role: str | None = None
    timeouts: dict[str, int]

    @classmethod
    def from_facts(cls, facts: dict[str, Any], age: timedelta = timedelta(0)) -> Self:
        """Return the state from the results of ``inspect_server`` and ``inspect_tables``."""
        parts = {
            "age": age,
            "open": [_build(OpenTransaction, found, "since") for found in facts["open"]],
            "blockers": [_build(Blocker, found, "since") for found in facts["blockers"]],
            "unused_slots": [_build(UnusedSlot, slot) for slot in facts["unused_slots"]],
            "connections": _build(Connections, facts["connections"]),
        }
        if "jobs" in facts:
            parts["jobs"] = _build(JobsTable, facts["jobs"], "vacuumed_at")
        return _build(cls, facts | parts)


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseState(ServerState):
    """The state of the server, and of the tables of jobs.

    Attributes:
        jobs: the table of unfinished jobs.
        days_ahead: that have partitions of the history; -1 if today has none.
        has_autovacuum: the server vacuums by itself.
        without_default: tables of history without a DEFAULT partition.
        invalid_indexes: that no query uses.
        payload_bytes: of the newest thousand jobs, 95 % have no larger arguments.
    """

    jobs: JobsTable
    days_ahead: int
    has_autovacuum: bool
    without_default: list[str]
    invalid_indexes: list[str]
    payload_bytes: int


def inspect_server(connection: Executor) -> dict[str, Any]:
    """Return facts about the server and its sessions. See sql/maintain/inspect_server.sql."""
    ((facts,),) = run(connection, "maintain/inspect_server", {})
    return dict(json.loads(facts))


def inspect_tables(connection: Executor, *, days_ahead: int) -> dict[str, Any]:
    """Return facts about the tables of jobs. See sql/maintain/inspect_tables.sql."""
    ((facts,),) = run(connection, "maintain/inspect_tables", {"days_ahead": days_ahead})
    return dict(json.loads(facts))


def write_database_state(connection: Executor, facts: dict[str, Any]) -> None:
    """Keep facts. See sql/maintain/write_database_state.sql."""
    execute(connection, "maintain/write_database_state", {"facts": json.dumps(facts)})


def read_database_state(connection: Executor) -> DatabaseState | None:
    """Return it as it was found last. See sql/observe/read_database_state.sql."""
    rows = run(connection, "observe/read_database_state", {})
    if not rows:
        return None
    ((age, facts),) = rows
    return DatabaseState.from_facts(json.loads(facts), age)


def _build(record: type[Record], facts: dict[str, Any], *times: str) -> Record:
    """Return a dataclass of the facts that it knows: newer maintenance may write further ones."""
    facts = facts | {name: datetime.fromisoformat(facts[name]) for name in times if facts[name]}
    return record(**{name: facts[name] for name in signature(record).parameters if name in facts})
