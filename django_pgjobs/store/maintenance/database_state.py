"""The state of the database, either live or as last recorded by the maintenance process."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from inspect import signature
from typing import Any, Self, TypeVar

from ..execute import Executor, execute, run

Record = TypeVar("Record")


@dataclass(frozen=True, slots=True)
class OpenTransaction:
    """A transaction, standby or replication slot that may hold back vacuum.

    Attributes:
        kind: ``session``, ``standby``, ``prepared`` or ``slot``.
        name: the process id, or the name as an SQL literal.
        owner: its role, as a quoted identifier.
        application: the session's ``application_name``.
        client: the client's host; empty for a local connection.
        is_idle: whether it is open but doing nothing.
        since: when it entered its current state; None if unknown.
        query: the beginning of its last statement.
        transactions: the number of later transactions, whose dead rows cannot be removed.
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
    """A session whose locks block access to the job tables. See also ``OpenTransaction``.

    Attributes:
        table_name: the table that it has locked; empty if it has only locked rows.
        waiting: the number of sessions that are waiting for it.
        since: when others started to wait, or its transaction started; None if unknown.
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
    """An inactive replication slot, and the amount of WAL that is retained for it."""

    name: str
    bytes: int


@dataclass(frozen=True, slots=True)
class Connections:
    """The number of server connections: in use, used by workers, and allowed."""

    used: int
    workers: int
    allowed: int


@dataclass(frozen=True, slots=True)
class JobsTable:
    """The table of unfinished jobs: its estimated row counts, its size and its last vacuum."""

    live: int
    dead: int
    bytes: int
    index_bytes: int
    vacuumed_at: datetime | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerState:
    """The state of the server and its sessions, which can be read while tables are locked.

    Attributes:
        age: the time since these facts were read.
        open: the open transactions, oldest first.
        blockers: the sessions that block access to the job tables, oldest first.
        oldest_id: the age of the oldest unfrozen transaction id, in transactions.
        notifications: the fraction of the NOTIFY queue that is in use.
        role: the role that the project connects as, as a quoted identifier.
        restricted_role: the inspecting role, if other roles' sessions were hidden from it.
        timeouts: the timeout settings of the project's connections, in milliseconds; 0 for none.
        flush_lag: the seconds until the slowest standby has stored a commit; None if there is no
            standby, or if the inspecting role cannot see it.
        replay_lag: the same, until queries on the standby see the commit.
        memory: the memory settings for vacuum, in kB; -1 for one that is not set.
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
    flush_lag: float | None = None
    replay_lag: float | None = None
    memory: dict[str, int] = field(default_factory=dict)

    @classmethod
    def from_facts(cls, facts: dict[str, Any], age: timedelta = timedelta(0)) -> Self:
        """Return the state from the results of ``inspect_server`` and ``inspect_tables``."""
        parts = {
            "age": age,
            "open": [_build(OpenTransaction, fact, "since") for fact in facts["open"]],
            "blockers": [_build(Blocker, fact, "since") for fact in facts["blockers"]],
            "unused_slots": [_build(UnusedSlot, slot) for slot in facts["unused_slots"]],
            "connections": _build(Connections, facts["connections"]),
        }
        if "jobs" in facts:
            parts["jobs"] = _build(JobsTable, facts["jobs"], "vacuumed_at")
        return _build(cls, facts | parts)


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseState(ServerState):
    """The state of the server and of the job tables.

    Attributes:
        days_ahead: the number of future days with history partitions; -1 if today has none.
        without_default: the history tables that lack a DEFAULT partition.
        invalid_indexes: the indexes that are marked invalid, so that no query uses them.
        payload_bytes: the 95th percentile of argument size among the newest 1,000 jobs.
        large_defaults: the tables whose DEFAULT partition keeps its rows until they expire.
        exposed_partitions: the partitions that lack their parent's row-level security.
    """

    jobs: JobsTable
    days_ahead: int
    has_autovacuum: bool
    without_default: list[str]
    invalid_indexes: list[str]
    payload_bytes: int
    exposed_partitions: list[str] = field(default_factory=list)
    large_defaults: list[str] = field(default_factory=list)


def inspect_server(connection: Executor) -> dict[str, Any]:
    """Return facts about the server and its sessions."""
    ((facts,),) = run(connection, "maintain/inspect_server", {})
    return dict(json.loads(facts))


def inspect_tables(connection: Executor, *, days_ahead: int) -> dict[str, Any]:
    """Return facts about the job tables."""
    ((facts,),) = run(connection, "maintain/inspect_tables", {"days_ahead": days_ahead})
    return dict(json.loads(facts))


def has_tenants(connection: Executor) -> bool:
    """Return whether the project uses tenants."""
    ((uses_tenants,),) = run(connection, "observe/has_tenants", {})
    return bool(uses_tenants)


def write_database_state(connection: Executor, facts: dict[str, Any]) -> None:
    """Store the facts."""
    execute(connection, "maintain/write_database_state", {"facts": json.dumps(facts)})


def read_database_state(connection: Executor) -> DatabaseState | None:
    """Return the last recorded state."""
    rows = run(connection, "observe/read_database_state", {})
    if not rows:
        return None
    ((age, facts),) = rows
    return DatabaseState.from_facts(json.loads(facts), age)


def _build(record: type[Record], facts: dict[str, Any], *datetime_fields: str) -> Record:
    """Build a dataclass from the facts, ignoring unknown ones that a newer release may write."""
    parsed = {name: datetime.fromisoformat(facts[name]) for name in datetime_fields if facts[name]}
    facts = facts | parsed
    return record(**{name: facts[name] for name in signature(record).parameters if name in facts})
