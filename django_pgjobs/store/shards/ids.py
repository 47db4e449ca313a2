"""Ids of shards: each database makes others, and their last two digits are its number."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from ...conf import MOST_SHARDS
from ..execute import Executor, fetch_values, open_transaction, run
from ..maintenance.sequences import advance_sequence

#: Shards make ids from here on, far beyond those that a site has made before it had shards.
FIRST_ID: Final = 10**12

#: Of all ids that people see.
_SEQUENCES: Final = (
    "jobs_id",
    "cron_schedules_id_seq",
    "enqueue_quotas_id_seq",
    "admin_audit_log_id_seq",
)

#: Claims for which each shard has fence tokens that no other has.
_FENCES: Final = 2**40


def find_known_ids(connection: Executor, ids: Sequence[int]) -> list[int]:
    """Return the ids of jobs and batches that are here. See sql/observe/find_known_ids.sql."""
    possible = [one for one in ids if 0 < one < 2**63]
    return fetch_values(connection, "observe/find_known_ids", {"ids": possible})


def read_shard_number(connection: Executor) -> int | None:
    """Return the number of this shard; None without. See sql/observe/read_shard_number.sql."""
    numbers = fetch_values(connection, "observe/read_shard_number", {"step": MOST_SHARDS})
    return numbers[0] if numbers else None


def list_held_tenants(connection: Executor) -> dict[int, timedelta]:
    """Return for how long each moving tenant is held. See sql/observe/list_held_tenants.sql."""
    return dict(run(connection, "observe/list_held_tenants", {}))


def number_shard(connection: Executor, number: int) -> None:
    """Make a database the shard of a number, once. Waits for transactions that have enqueued."""
    first = FIRST_ID + number
    with open_transaction(connection), connection.cursor() as cursor:
        # Enqueues wait behind it meanwhile.
        cursor.execute("SET LOCAL lock_timeout = '5s'")
        for name in _SEQUENCES:
            cursor.execute(
                f"ALTER SEQUENCE {name} INCREMENT {MOST_SHARDS:d} START {first:d} RESTART"
            )
        if number:
            cursor.execute(f"ALTER SEQUENCE jobs_fence RESTART {number * _FENCES:d}")


def advance_fence(connection: Executor, *, past_token: int) -> None:
    """Produce only higher fencing tokens from now on, unless that one is of another shard."""
    claim = past_token >> 16
    if claim // _FENCES == (read_shard_number(connection) or 0):
        advance_sequence(connection, "jobs_fence", past=claim)
