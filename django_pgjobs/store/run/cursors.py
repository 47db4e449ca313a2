"""Cursors: the checkpoints of long-running jobs, saved in their handlers' transactions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ..execute import Executor, fetch_values, is_in_transaction, run
from .handlers import has_transaction, recheck_job


def take_cursor(connection: Executor, job_id: int, fence_token: int) -> Sequence[Any]:
    """Read a job's cursor at the start of an attempt.

    Return ``[(cursor, key_order)]``, with None if none was saved, or ``[]`` if the lease is lost.
    """
    is_alone = not is_in_transaction(connection)
    params = {"job_id": job_id, "fence_token": fence_token, "is_alone": is_alone}
    return run(connection, "finish/take_cursor", params)


def save_cursor(
    connection: Executor, job_id: int, fence_token: int, cursor: str, key_order: str | None = None
) -> bool:
    """Save the cursor; return False if the write is rejected."""
    params = {
        "job_id": job_id,
        "fence_token": fence_token,
        "cursor": cursor,
        "key_order": key_order,
    }
    rows = fetch_values(connection, "finish/save_cursor", params)
    # There is no row if the write is rejected. Otherwise, its value says whether the isolation
    # level is REPEATABLE READ or above, where the snapshot may be too old to show a lost lease.
    keeps_snapshot = any(rows)
    if keeps_snapshot and has_transaction(connection):
        return bool(recheck_job(connection, job_id, fence_token))
    return bool(rows)


def prune_cursors(connection: Executor, *, limit: int) -> int:
    """Delete cursors of completed jobs."""
    return len(fetch_values(connection, "maintain/prune_cursors", {"limit": limit}))
