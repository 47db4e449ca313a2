"""Statements that move a tenant's rows between two shards, and those of two-phase commit."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from psycopg import sql

from ..execute import Executor, execute, fetch_rows, fetch_values

#: With this begins the name of the prepared transaction of each move.
MOVE: Final = "pgjobs move"


@dataclass(frozen=True, slots=True)
class Link:
    """Two jobs, or a job and a batch, that have to be on one shard."""

    id: int
    other_id: int
    must_stay: bool


# Without repr(): the rows hold arguments.
@dataclass(frozen=True, slots=True, repr=False)
class JobRows:
    """Rows of some jobs on their way, as JSON text."""

    active: list[str]
    completed: list[str]
    attempts: list[str]
    cursors: list[str]
    dependencies: list[str]
    outcomes: list[str]
    batches: list[str]


@dataclass(frozen=True, slots=True, repr=False)
class Belongings:
    """The other rows of a tenant on their way, as JSON text."""

    places: list[str]
    keys: list[str]
    schedules: list[str]
    runs: list[str]
    quotas: list[str]
    configs: list[str]


def hold_tenant(connection: Executor, tenant_id: int) -> None:
    """Let no job of a tenant begin. See sql/move/hold_tenant.sql."""
    execute(connection, "move/hold_tenant", {"tenant_id": tenant_id})


def release_tenant(connection: Executor, tenant_id: int) -> bool:
    """End a hold; return False if there was none. See sql/move/release_tenant.sql."""
    return bool(fetch_values(connection, "move/release_tenant", {"tenant_id": tenant_id}))


def list_claimers(connection: Executor) -> set[str]:
    """Return the transactions that may be claiming. See sql/move/list_claimers.sql."""
    return set(fetch_values(connection, "move/list_claimers", {}))


def lock_jobs_of_tenant(connection: Executor, tenant_id: int, pinned: list[str]) -> list[int]:
    """Return the jobs that should move. See sql/move/lock_jobs_of_tenant.sql."""
    params = {"tenant_id": tenant_id, "pinned": pinned}
    return fetch_values(connection, "move/lock_jobs_of_tenant", params)


def list_links(
    connection: Executor, ids: Sequence[int], tenant_id: int, pinned: list[str]
) -> list[Link]:
    """Return what some jobs and batches are linked with. See sql/move/list_links.sql."""
    params = {"ids": list(ids), "tenant_id": tenant_id, "pinned": pinned}
    return fetch_rows(connection, "move/list_links", params, Link)


def take_jobs(connection: Executor, ids: Sequence[int]) -> JobRows:
    """Delete jobs and return their rows. See sql/move/take_jobs.sql."""
    return fetch_rows(connection, "move/take_jobs", {"ids": list(ids)}, JobRows)[0]


def put_jobs(connection: Executor, rows: JobRows) -> list[int]:
    """Write jobs; return those whose key is taken. See sql/move/put_jobs.sql."""
    return fetch_values(connection, "move/put_jobs", asdict(rows))


def take_related_rows(
    connection: Executor, tenant_id: int, ids: Sequence[int], schedule_ids: list[int]
) -> Belongings:
    """Delete the other rows of a tenant and return them. See sql/move/take_related_rows.sql."""
    params = {"tenant_id": tenant_id, "ids": list(ids), "schedule_ids": schedule_ids}
    return fetch_rows(connection, "move/take_related_rows", params, Belongings)[0]


def put_related_rows(connection: Executor, rows: Belongings) -> None:
    """Write the other rows of a tenant. See sql/move/put_related_rows.sql."""
    execute(connection, "move/put_related_rows", asdict(rows))


def list_prepared(connection: Executor, prefix: str) -> list[str]:
    """Return the names of prepared transactions. See sql/move/list_prepared.sql."""
    return fetch_values(connection, "move/list_prepared", {"prefix": prefix})


def can_prepare(connection: Executor) -> bool:
    """Return whether the server allows two-phase commit."""
    with connection.cursor() as cursor:
        cursor.execute("SHOW max_prepared_transactions")
        return int(cursor.fetchone()[0]) > 0


def lock_arrivals(connection: Executor) -> None:
    """Wait for the move that is writing to this shard, and keep out others until commit."""
    _command(connection, "LOCK TABLE tenant_holds IN SHARE UPDATE EXCLUSIVE MODE")
    # The other shard forgets the jobs on the word of this commit.
    _command(connection, "SET LOCAL synchronous_commit = on")


def prepare(connection: Executor, name: str) -> None:
    """End the open transaction undecided. It keeps its locks, also over a crash."""
    _command(connection, f"PREPARE TRANSACTION {sql.quote(name)}")


def decide(connection: Executor, name: str, *, commits: bool) -> None:
    """Commit a prepared transaction, or roll it back."""
    _command(connection, f"{'COMMIT' if commits else 'ROLLBACK'} PREPARED {sql.quote(name)}")


def _command(connection: Executor, text: Any) -> None:
    with connection.cursor() as cursor:
        cursor.execute(text)
