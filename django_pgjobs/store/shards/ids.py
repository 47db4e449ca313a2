"""Ids on shards: no two shards issue the same id, whose last two digits are the shard number."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from ...conf import MAX_SHARDS
from ..execute import Executor, fetch_values, open_transaction, run
from ..maintenance.restores import advance_sequence

#: Shards issue ids from here up, far above any that a project issued before it was sharded.
FIRST_ID: Final = 10**12

#: The sequences of all user-visible ids.
_SEQUENCES: Final = (
    "jobs_id",
    "cron_schedules_id_seq",
    "enqueue_quotas_id_seq",
    "admin_audit_log_id_seq",
)

#: The size of each shard's own range of fencing tokens, in claims.
_CLAIMS_PER_SHARD: Final = 2**40


def find_known_ids(connection: Executor, ids: Sequence[int]) -> list[int]:
    """Return the job and batch ids found on this shard."""
    valid_ids = [job_or_batch_id for job_or_batch_id in ids if 0 < job_or_batch_id < 2**63]
    return fetch_values(connection, "observe/find_known_ids", {"ids": valid_ids})


def read_shard_number(connection: Executor) -> int | None:
    """Return this shard's number, if it has one."""
    numbers = fetch_values(connection, "observe/read_shard_number", {"step": MAX_SHARDS})
    return numbers[0] if numbers else None


def list_held_tenants(connection: Executor) -> dict[int, timedelta]:
    """Return how long each moving tenant has been held."""
    return dict(run(connection, "observe/list_held_tenants", {}))


def number_shard(connection: Executor, number: int) -> None:
    """Assign a shard number to a database, once. Waits for open transactions that enqueued."""
    first = FIRST_ID + number
    with open_transaction(connection), connection.cursor() as cursor:
        # Keep the wait short, because new enqueues are blocked behind it.
        cursor.execute("SET LOCAL lock_timeout = '5s'")
        for name in _SEQUENCES:
            cursor.execute(
                f"ALTER SEQUENCE {name} INCREMENT {MAX_SHARDS:d} START {first:d} RESTART"
            )
        if number:
            cursor.execute(f"ALTER SEQUENCE jobs_fence RESTART {number * _CLAIMS_PER_SHARD:d}")


def advance_fence(connection: Executor, *, past_token: int) -> None:
    """Issue only fencing tokens above ``past_token``, unless it comes from another shard."""
    # A fencing token is a value of the sequence jobs_fence, followed by 16 more bits.
    claim = past_token >> 16
    if claim // _CLAIMS_PER_SHARD == (read_shard_number(connection) or 0):
        advance_sequence(connection, "jobs_fence", past=claim)
