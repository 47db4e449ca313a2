"""The results of Celery tasks, and the chords that are waiting for their members.

A ``key`` is Celery's key of a task or a group. A chord is identified by the ``group_id`` of its
header. ``kept`` is how long a row is kept from now, and None means forever.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import timedelta

from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from ..execute import Executor, execute, execute_alone, fetch_values, open_transaction, run


@dataclass(frozen=True, slots=True, kw_only=True)
class ChordPart:
    """What one member of a chord has returned."""

    group_id: str
    task_id: str
    position: int | None
    is_success: bool
    result: bytes


def read_results(connection: Executor, keys: Sequence[str]) -> dict[str, bytes]:
    """Return the results that exist, by key."""
    return dict(run(connection, "celery_results/read_results", {"keys": list(keys)}))


def save_result(
    connection: Executor, key: str, result: bytes, *, is_success: bool, kept: timedelta | None
) -> None:
    """Store a result, unless the task already has a successful one."""
    params = {"key": key, "result": result, "is_success": is_success, "kept": kept}
    execute(connection, "celery_results/save_result", params)


def delete_result(connection: Executor, key: str) -> None:
    """Forget a result."""
    execute(connection, "celery_results/delete_result", {"key": key})


def prune_results(connection: Executor, *, limit: int) -> int:
    """Delete expired results; return how many."""
    return len(fetch_values(connection, "celery_results/prune_results", {"limit": limit}))


def lock_chord(
    connection: Executor, group_id: str, *, kept: timedelta | None, size: int | None = None
) -> None:
    """Create or lock a chord. ``size`` sets its number of members, unless it is None."""
    params = {"group_id": group_id, "size": size, "kept": kept}
    execute(connection, "celery_results/lock_chord", params)


@contextmanager
def locked_chord(
    connection: BaseDatabaseWrapper, group_id: str, *, kept: timedelta | None
) -> Iterator[None]:
    """Open a transaction that holds the lock of a chord."""
    connection.ensure_connection()
    is_outermost = connection.connection.info.transaction_status == TransactionStatus.IDLE
    with open_transaction(connection):
        if is_outermost:
            # At a stricter level, members that return together would fail to serialize.
            execute_alone(connection, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        lock_chord(connection, group_id, kept=kept)
        yield


def count_chord_part(connection: Executor, part: ChordPart) -> tuple[bool, bool]:
    """Store a member's result. Return whether all have returned, and whether this is a repeat."""
    return run(connection, "celery_results/count_chord_part", asdict(part))[0]


def enlarge_chord(connection: Executor, group_id: str, task_id: str) -> None:
    """Add a member to a chord."""
    execute(connection, "celery_results/enlarge_chord", {"group_id": group_id, "task_id": task_id})


def read_chord_parts(connection: Executor, group_id: str) -> dict[str, bytes]:
    """Return the results by task id, in order."""
    return dict(run(connection, "celery_results/read_chord_parts", {"group_id": group_id}))


def delete_chord(connection: Executor, group_id: str) -> None:
    """Delete a chord that has ended."""
    execute(connection, "celery_results/delete_chord", {"group_id": group_id})


def prune_chords(connection: Executor, *, limit: int) -> int:
    """Delete expired chords; return how many."""
    return len(fetch_values(connection, "celery_results/prune_chords", {"limit": limit}))
