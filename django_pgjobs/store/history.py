"""Statements that keep a lookup of jobs by id from reading the whole history.

The history is partitioned by day, so a query by id alone would read every partition. Two things
narrow it down:

- A time bound. A statement that changes or reads finished jobs is first given one by
  ``read_lifetimes`` or ``read_first_end``, and PostgreSQL then skips the other partitions.
- The range of ids in each partition, which the maintenance process records with ``measure_ids``.
  Lookups use it as a hint of where to look.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

import psycopg

from .connections.stateless import literal_cursor
from .execute import Executor, JobId, fetch_value, run
from .sql import statement

if TYPE_CHECKING:
    from .maintenance.partitions import Partition

#: Planning for months of partitions takes ten times as long as running a query, so history queries
#: specify a time range. This margin allows for clocks that were set back.
CLOCK_SKEW: Final = timedelta(days=1)


def read_lifetimes(connection: Executor, ids: Sequence[JobId]) -> dict[str, datetime | None]:
    """Return the time bounds within which these jobs have rows in the history.

    The result is merged into the parameters of a statement that uses the SQL fragment
    ``@is_in_lifetimes``:

    - ``since`` and ``until`` span the jobs' *lifetimes*, from the first enqueue to the last end,
      or to now if a job is unfinished. Both are None if any partition may have rows.
    - Rows from ``recent`` on count too, because they may have been written after this call.
    """
    params = {"ids": list(ids)}
    (row,) = run(connection, "partitions/read_lifetimes", params)
    since, until, now, expected_attempts = row
    # Check the bounds. If the clock was set back, an attempt can lie outside its job's lifetime,
    # in any partition.
    if expected_attempts:
        found_attempts = count_attempts_between(connection, ids, since, until)
        if found_attempts != expected_attempts:
            since = None
            until = None
    return {"since": since, "until": until, "recent": now - CLOCK_SKEW}


def read_result_orders(connection: Executor, ids: Sequence[JobId]) -> dict[JobId, str]:
    """Return the order of the keys in these jobs' results, where jsonb has changed it."""
    rows = run(connection, "partitions/read_result_orders", {"ids": list(ids)})
    return {job_id: order for job_id, order in rows}  # noqa: C416


def read_first_end(connection: Executor, ids: Sequence[JobId]) -> datetime | None:
    """Return when the first of some jobs finished, or None if none is in the history."""
    params = {"ids": list(ids)}
    since: datetime | None = fetch_value(connection, "partitions/read_first_end", params)
    return since


def count_attempts_between(
    connection: Executor, ids: Sequence[JobId], since: datetime, until: datetime
) -> int:
    """Count the recorded attempts of these jobs that ended between two times."""
    params = {"ids": list(ids), "since": since, "until": until}
    return int(fetch_value(connection, "partitions/count_attempts_between", params))


def measure_ids(connection: psycopg.Connection[Any], partition: Partition) -> None:
    """Record the range of ids in a partition, as a hint for lookups by id."""
    bounds = {"starts_at": partition.starts_at, "ends_at": partition.ends_at}
    # With bound parameters, the session's generic plan would lock every partition.
    with literal_cursor(connection) as cursor:
        cursor.execute(statement("partitions/measure_ids"), bounds)
