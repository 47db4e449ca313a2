"""Create the daily history partitions in advance, and drop them after the retention period.

Each history table also has a DEFAULT partition, which takes the rows of any day that has no
partition of its own. A day is *covered* if it has one. Two smaller services are here too: one
deletes the jobs that have a shorter retention, and one records the ids in each partition.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from itertools import product
from typing import Any, Final

import psycopg
from psycopg import errors

from ..store.gates.batches import keep_members, prune_batches
from ..store.gates.dependencies import delete_dependencies, keep_parents
from ..store.history import measure_ids
from ..store.maintenance.deleted_runs import (
    date_outcomes,
    keep_runs,
    list_finished_names,
    prune_kept_runs,
)
from ..store.maintenance.partitions import (
    PARTITIONED,
    Partition,
    Period,
    create_default,
    create_partition,
    detach_partition,
    drop_partition,
    find_default,
    has_large_default,
    list_covered_periods,
    list_default_days,
    list_exposed,
    list_partitions,
    list_publications,
    partition_for,
    protect_partition,
    remove_default_day,
    review_id_ranges,
)
from ..store.maintenance.upkeep import (
    lock_expired_history,
    lock_old_history_of_job,
    lock_old_history_of_queue,
    lock_old_successes,
    read_clock,
)
from ..store.operations.erasure import purge_jobs
from ..store.steps.step_rows import delete_steps
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")

#: The longest that a change of partitions waits for a lock, with job completions queued behind it.
LOCK_TIMEOUT: Final = timedelta(milliseconds=300)


@dataclass(frozen=True, slots=True, kw_only=True)
class Partitioner:
    """Creates and drops the daily partitions of the history tables.

    Args:
        days_ahead: the number of partitions to keep ready beyond today's.
        retention: how long to keep history; None keeps it forever.
        ddl: whether to create and drop partitions; None does so unless it would break logical
            replication. Otherwise new rows go to the DEFAULT partition and old rows are deleted.
        detaches: whether to detach old partitions instead of dropping them. Old rows are then
            never deleted.
    """

    days_ahead: int
    retention: timedelta | None
    ddl: bool | None = None
    detaches: bool = False
    interval: timedelta = timedelta(minutes=10)
    name: str = "partitioner"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Create and drop the partitions that are due. A locked table is left for a retry."""
        if self.retention is not None:
            prune_batches(connection, retention=self.retention, limit=batch_size)
            prune_kept_runs(connection, retention=self.retention, limit=batch_size)
        if self._may_run_ddl(connection):
            return self._change_partitions(connection)
        return self._delete_old_rows(connection, batch_size)

    def _change_partitions(self, connection: psycopg.Connection[Any]) -> Report:
        """Create and drop the partitions of every history table."""
        now = read_clock(connection).now
        changed: list[str] = []
        locked: set[str] = set()
        # Past days come last, because the search for them may hit the statement timeout.
        changes = (self._create_upcoming_and_drop_expired, self._clear_past_days_from_default)
        for change, table in product(changes, PARTITIONED):
            try:
                # Skip a table after one lock timeout, because each try makes job completions wait.
                if table not in locked:
                    changed.extend(change(connection, table, now))
            except errors.LockNotAvailable:
                logger.info("Lock timeout changing the partitions of %s, will retry", table)
                locked.add(table)
        return Report(touched=changed, is_blocked=bool(locked))

    def _create_upcoming_and_drop_expired(
        self, connection: psycopg.Connection[Any], table: str, now: datetime
    ) -> Iterator[str]:
        """Create a table's upcoming partitions and remove its expired ones. Yield their names."""
        if find_default(connection, table=table) is None:
            yield from _create_default(connection, table)
        covered = list_covered_periods(connection, table=table)
        for day in missing_days(covered, now, self.days_ahead):
            yield from _create(connection, table, day, now)
        # Turn on row-level security for the partitions that lack it although their table has it.
        for name in list_exposed(connection, table=table):
            protect_partition(connection, name, lock_timeout=LOCK_TIMEOUT)
            yield name
        if self.retention is None:
            return
        for partition in list_partitions(connection, table=table, ended_by=now - self.retention):
            _prepare_removal(connection, table, partition)
            if self.detaches:
                detach_partition(connection, partition, table=table, lock_timeout=LOCK_TIMEOUT)
            else:
                drop_partition(connection, partition, lock_timeout=LOCK_TIMEOUT)
            yield partition.name

    def _clear_past_days_from_default(
        self, connection: psycopg.Connection[Any], table: str, now: datetime
    ) -> Iterator[str]:
        """Create a partition for each past day that has rows in the DEFAULT partition.

        If that is too large to move rows out of, only remove the days that are past the retention.
        Yield the names of the days' partitions.
        """
        today = now.astimezone(UTC).date()
        days = [day for day in list_default_days(connection, table=table) if day < today]
        if not days:
            return
        is_large = has_large_default(connection, table=table)
        for day in _uncovered(list_covered_periods(connection, table=table), days):
            if not is_large:
                yield from _create(connection, table, day, now)
                continue
            day_partition = partition_for(table, day)
            if past_retention([day_partition], now, self.retention):
                _prepare_removal(connection, table, day_partition)
                remove_default_day(
                    connection,
                    table=table,
                    day=day,
                    archives=self.detaches,
                    lock_timeout=LOCK_TIMEOUT,
                )
                yield day_partition.name

    def _may_run_ddl(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether to create and drop partitions, as opposed to deleting old rows."""
        if self.ddl is not None:
            return self.ddl
        if publications := list_publications(connection):
            logger.warning(
                "Not creating partitions, because that would break replication to the subscribers "
                "of publication %s. Run manage.py pgjobs_doctor to see how to fix this.",
                ", ".join(publications),
            )
        return not publications

    def _delete_old_rows(self, connection: psycopg.Connection[Any], batch_size: int) -> Report:
        """Delete a batch of jobs that are past the retention, when partitions can't be dropped."""
        if self.retention is None or self.detaches:
            return Report()
        with connection.transaction():
            ids = lock_expired_history(connection, retention=self.retention, limit=batch_size)
            deleted = [job.id for job in purge_jobs(connection, ids)]
        return Report(touched=deleted, is_full=len(deleted) >= batch_size)


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryPruner:
    """Deletes, row by row, finished jobs with a shorter retention period than their partition.

    Args:
        queue_retention: retention periods by queue name.
        job_retention: retention periods by job name.
        success_retention: the same, for completed jobs only, or one period for every name.
    """

    queue_retention: Mapping[str, timedelta]
    job_retention: Mapping[str, timedelta]
    success_retention: Mapping[str, timedelta] | timedelta = field(default_factory=dict)
    interval: timedelta = timedelta(minutes=1)
    name: str = "history pruner"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Delete one batch of jobs, with their attempts, for each retention period."""
        deleted: list[int] = []
        for lock, retentions in (
            (lock_old_history_of_queue, self.queue_retention),
            (lock_old_history_of_job, self.job_retention),
            (lock_old_successes, self._success_retentions(connection, batch_size)),
        ):
            for name, retention in retentions.items():
                with connection.transaction():
                    if ids := lock(connection, name, retention=retention, limit=batch_size):
                        # Save what schedules, batches and the health check need of these jobs.
                        members = keep_runs(connection, ids)
                        deleted += [job.id for job in purge_jobs(connection, ids)]
                        # Add the finish times to the outcomes that their batches have saved.
                        date_outcomes(connection, members)
        return Report(touched=deleted, is_full=len(deleted) >= batch_size)

    def _success_retentions(
        self, connection: psycopg.Connection[Any], batch_size: int
    ) -> Mapping[str, timedelta]:
        """Return the retention of completed jobs by job name, even if one applies to all names."""
        if not isinstance(self.success_retention, timedelta):
            return self.success_retention
        # Read the names from the history, not from the registry, which lacks those of removed jobs
        # and of other codebases.
        names: list[str] = []
        after = ""
        while page := list_finished_names(connection, after=after, limit=batch_size):
            names += page
            after = page[-1]
        return dict.fromkeys(names, self.success_retention)


@dataclass(frozen=True, slots=True, kw_only=True)
class IdRangeKeeper:
    """Records which ids each past partition has, as hints for lookups by id.

    It measures them again every day, because restores and moves between shards add old rows.
    """

    partitions_per_run: int = 10
    interval: timedelta = timedelta(minutes=10)
    name: str = "id range keeper"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Measure the newest partitions that are due."""
        now = read_clock(connection).now
        # Ask for one extra partition, to learn whether another step is needed.
        due = review_id_ranges(
            connection, now=now, most=self.partitions_per_run + 1, limit=batch_size
        )
        batch = due[-self.partitions_per_run :]
        for partition in batch:
            measure_ids(connection, partition)
        return Report(
            touched=[partition.name for partition in batch], is_full=len(due) > len(batch)
        )


def missing_days(covered: Sequence[Period], now: datetime, days_ahead: int) -> list[date]:
    """Return the UTC days, from today through ``days_ahead`` days later, without a partition."""
    today = now.astimezone(UTC).date()
    return _uncovered(covered, [today + timedelta(number) for number in range(days_ahead + 1)])


def past_retention(
    partitions: Sequence[Partition], now: datetime, retention: timedelta | None
) -> list[Partition]:
    """Return the partitions whose last row is older than ``retention``."""
    if retention is None:
        return []
    return [
        partition
        for partition in partitions
        if partition.ends_at is not None and partition.ends_at <= now - retention
    ]


def _uncovered(covered: Sequence[Period], days: Iterable[date]) -> list[date]:
    return [day for day in days if not any(_covers(period, day) for period in covered)]


def _covers(period: Period, day: date) -> bool:
    start = datetime(day.year, day.month, day.day, tzinfo=UTC)
    end = start + timedelta(days=1)
    starts_before_end = period.starts_at is None or period.starts_at < end
    ends_after_start = period.ends_at is None or period.ends_at > start
    return starts_before_end and ends_after_start


def _create_default(connection: psycopg.Connection[Any], table: str) -> list[str]:
    try:
        return [create_default(connection, table=table, lock_timeout=LOCK_TIMEOUT)]
    except (errors.IntegrityError, errors.ProgrammingError) as error:
        logger.error(
            "%s has no DEFAULT partition, and none can be created: %s Move the rows of %s_default "
            "to %s, and drop that table.",
            table,
            str(error).strip(),
            table,
            table,
        )
    return []


def _create(
    connection: psycopg.Connection[Any], table: str, day: date, now: datetime
) -> list[str]:
    """Create a day's partition. Return its name in a list, which is empty if it can't be."""
    has_begun = day <= now.astimezone(UTC).date()
    if has_begun and has_large_default(connection, table=table):
        # The day's rows would have to move out of the DEFAULT partition. With so many of them, no
        # job could finish for too long.
        return []
    try:
        name = create_partition(
            connection, table=table, day=day, lock_timeout=LOCK_TIMEOUT, has_begun=has_begun
        )
        return [name]
    except errors.DuplicateTable as error:
        logger.error(
            "The partition of %s for %s cannot be created: %s Attach or drop that table. Until "
            "then, the rows of that day go to %s_default.",
            table,
            day,
            str(error).strip(),
            table,
        )
    return []


def _prepare_removal(
    connection: psycopg.Connection[Any], table: str, partition: Partition
) -> None:
    """Delete the records of a partition's jobs, and save the outcomes that other jobs need."""
    if table != "jobs_completed":
        return
    bounds = {"starts_at": partition.starts_at, "ends_at": partition.ends_at}
    delete_dependencies(connection, **bounds)
    keep_parents(connection, **bounds)
    keep_members(connection, **bounds)
    delete_steps(connection, **bounds)
