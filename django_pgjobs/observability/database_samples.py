"""Metrics of the database server, from the last check by the maintenance process."""

from __future__ import annotations

from collections.abc import Iterator

from ..store.maintenance.database_state import DatabaseState
from .durations import age_of
from .server_checks import STALE_AFTER


def samples_of_database(
    state: DatabaseState | None,
) -> Iterator[tuple[str, tuple[str, ...], float]]:
    """Yield the metrics of vacuum, wraparound and replication, unless the check is stale."""
    if state is None or state.age > STALE_AFTER:
        return
    yield "pgjobs_table_rows", ("live",), state.jobs.live
    yield "pgjobs_table_rows", ("dead",), state.jobs.dead
    if state.jobs.vacuumed_at is not None:
        yield "pgjobs_vacuum_age_seconds", (), age_of(state.jobs.vacuumed_at).total_seconds()
    yield "pgjobs_transaction_id_age", (), state.oldest_id
    for stage, seconds in (("flush", state.flush_lag), ("replay", state.replay_lag)):
        if seconds is not None:
            yield "pgjobs_replication_lag_seconds", (stage,), seconds
