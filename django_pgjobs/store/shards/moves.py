"""Statements that move a tenant's rows between two shards, using two-phase commit.

During a move, the tenant is *held*: its cap is 0, so none of its jobs start. The ``take_*``
statements delete rows from the old shard and return them as JSON, and the ``put_*`` statements
insert them on the new one. ``pinned`` names the queues that stay on one shard whatever the tenant.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Final

from psycopg import sql

from ..execute import Executor, execute, execute_alone, fetch_rows, fetch_values

#: The prefix of the name of each move's prepared transaction.
MOVE_NAME_PREFIX: Final = "pgjobs move"


@dataclass(frozen=True, slots=True)
class Link:
    """Two jobs, or a job and a batch, that have to be on one shard.

    ``must_stay`` means that the other one is a job that doesn't move with the tenant.
    """

    id: int
    other_id: int
    must_stay: bool


# No repr(), because the rows contain job arguments.
@dataclass(frozen=True, slots=True, repr=False)
class JobRows:
    """The rows of jobs in transit between shards, as JSON text."""

    active: list[str]
    completed: list[str]
    attempts: list[str]
    cursors: list[str]
    dependencies: list[str]
    outcomes: list[str]
    batches: list[str]


@dataclass(frozen=True, slots=True, repr=False)
class RelatedRows:
    """A tenant's other rows in transit between shards, as JSON text."""

    places: list[str]
    keys: list[str]
    steps: list[str]
    messages: list[str]
    output: list[str]
    schedules: list[str]
    runs: list[str]
    quotas: list[str]
    configs: list[str]


def hold_tenant(connection: Executor, tenant_id: int) -> None:
    """Prevent a tenant's jobs from starting."""
    execute(connection, "move/hold_tenant", {"tenant_id": tenant_id})


def release_tenant(connection: Executor, tenant_id: int) -> bool:
    """End a hold; return False if there was none."""
    return bool(fetch_values(connection, "move/release_tenant", {"tenant_id": tenant_id}))


def list_claimers(connection: Executor) -> set[str]:
    """Return the open transactions that may be claiming jobs or sending messages."""
    return set(fetch_values(connection, "move/list_claimers", {}))


def lock_jobs_of_tenant(connection: Executor, tenant_id: int, pinned: list[str]) -> list[int]:
    """Return the jobs that have to move with a tenant, and lock the unfinished ones."""
    params = {"tenant_id": tenant_id, "pinned": pinned}
    return fetch_values(connection, "move/lock_jobs_of_tenant", params)


def list_links(
    connection: Executor, ids: Sequence[int], tenant_id: int, pinned: list[str]
) -> list[Link]:
    """Return what the given jobs and batches are linked to."""
    params = {"ids": list(ids), "tenant_id": tenant_id, "pinned": pinned}
    return fetch_rows(connection, "move/list_links", params, Link)


def take_jobs(connection: Executor, ids: Sequence[int]) -> JobRows:
    """Delete jobs and return their rows."""
    return fetch_rows(connection, "move/take_jobs", {"ids": list(ids)}, JobRows)[0]


def put_jobs(connection: Executor, rows: JobRows) -> list[int]:
    """Insert the rows of ``take_jobs``. Return the jobs that lost their key to a job here."""
    return fetch_values(connection, "move/put_jobs", asdict(rows))


def take_related_rows(
    connection: Executor, tenant_id: int, ids: Sequence[int], schedule_ids: list[int]
) -> RelatedRows:
    """Delete the other rows of a tenant and return them."""
    params = {"tenant_id": tenant_id, "ids": list(ids), "schedule_ids": schedule_ids}
    return fetch_rows(connection, "move/take_related_rows", params, RelatedRows)[0]


def put_related_rows(connection: Executor, rows: RelatedRows) -> None:
    """Write the other rows of a tenant."""
    execute(connection, "move/put_related_rows", asdict(rows))


def list_prepared(connection: Executor, prefix: str) -> list[str]:
    """Return the names of prepared transactions."""
    return fetch_values(connection, "move/list_prepared", {"prefix": prefix})


def can_prepare(connection: Executor) -> bool:
    """Return whether the server allows two-phase commit."""
    with connection.cursor() as cursor:
        cursor.execute("SHOW max_prepared_transactions")
        return int(cursor.fetchone()[0]) > 0


def lock_arrivals(connection: Executor) -> None:
    """Wait for any move that is writing to this shard, and block other moves until commit."""
    execute_alone(connection, "LOCK TABLE tenant_holds IN SHARE UPDATE EXCLUSIVE MODE")
    # This commit must be durable, because the other shard deletes the jobs once it succeeds.
    execute_alone(connection, "SET LOCAL synchronous_commit = on")


def disable_jit(connection: Executor) -> None:
    """Turn off JIT until commit. Compiling for all partitions takes seconds, with rows locked."""
    execute_alone(connection, "SET LOCAL jit = off")


def prepare(connection: Executor, name: str) -> None:
    """Prepare the open transaction for two-phase commit. Its locks survive even a crash."""
    execute_alone(connection, f"PREPARE TRANSACTION {sql.quote(name)}")


def finish_prepared(connection: Executor, name: str, *, commits: bool) -> None:
    """Commit a prepared transaction, or roll it back."""
    execute_alone(connection, f"{'COMMIT' if commits else 'ROLLBACK'} PREPARED {sql.quote(name)}")
