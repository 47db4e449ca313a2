"""Lookups in the history by id: the hints that guide them, and the bounds for a write.

The history is partitioned by day, so a query by id alone would read every partition. A job's
*lifetime* is the period that should contain all its history rows, and serves as a time bound. The
maintenance process also records the ranges of ids in each partition, as *hints* of where to look.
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
    """Return the period in which these jobs have history rows, for ``@is_in_lifetimes``."""
    params = {"ids": list(ids)}
    ((since, until, now, attempts),) = run(connection, "partitions/read_lifetimes", params)
    # ``attempts`` is how many rows of attempts the jobs should have.
    if attempts and count_attempts_between(connection, ids, since, until) != attempts:
        # The clock may have been set back, so the missing attempts can be in any partition.
        since = until = None
    return {"since": since, "until": until, "recent": now - CLOCK_SKEW}


def read_first_end(connection: Executor, ids: Sequence[JobId]) -> datetime | None:
    """Return when the first of some jobs finished, or None if none is in the history."""
    params = {"ids": list(ids)}
    since: datetime | None = fetch_value(connection, "partitions/read_first_end", params)
    return since


def count_attempts_between(
    connection: Executor, ids: Sequence[JobId], since: datetime, until: datetime
) -> int:
    """Count the attempts of jobs in a period."""
    params = {"ids": list(ids), "since": since, "until": until}
    return int(fetch_value(connection, "partitions/count_attempts_between", params))


def measure_ids(connection: psycopg.Connection[Any], partition: Partition) -> None:
    """Record which ids a partition has."""
    bounds = {"starts_at": partition.starts_at, "ends_at": partition.ends_at}
    with literal_cursor(connection) as cursor:
        cursor.execute(statement("partitions/measure_ids"), bounds)
