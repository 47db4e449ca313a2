"""The names and current values of the metrics, shared by all exporters.

Gauges are read from the job tables. Counters and histograms are the totals that all workers have
recorded since the tables were created, so they survive worker restarts and never decrease.
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import Enum
from itertools import accumulate
from typing import Final

import psycopg

from ..conf import PgJobsSettings, get_settings, get_shards
from ..states import Outcome
from ..store.connections.sessions import RESPONSE_FACTOR, SessionOptions, connect
from ..store.gates.breakers import BreakerState
from ..store.maintenance.database_state import DatabaseState
from ..store.monitoring.lists import TenantRow, list_tenants
from ..store.monitoring.queues import QueueState, UnfinishedJobs, count_unfinished
from ..store.monitoring.statistics import (
    BOUNDS,
    CLAIM,
    DEAD,
    LOST,
    SUSPENDED,
    WAIT,
    Statistic,
    read_history,
    read_statistics,
)
from .database.server_checks import STALE_AFTER
from .durations import time_since
from .scaling import read_slots_by_pool, wanted_slots
from .status.health import Health, read_health
from .status.problems import COUNT_AT_MOST, Problem

logger: Final = logging.getLogger("django_pgjobs.metrics")

#: Prometheus abandons a scrape after ten seconds.
_STATEMENT_TIMEOUT: Final = timedelta(seconds=5)

_BREAKER_STATES: Final = ("closed", "open", "half_open")

_BOUNDS_AS_LABELS: Final = [*map(str, BOUNDS[:-1]), "+Inf"]

UP: Final = "pgjobs_up"


class MetricType(Enum):
    """The type of a metric."""

    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


@dataclass(frozen=True, slots=True)
class Metric:
    """Description of a metric, without its values."""

    text: str
    labels: tuple[str, ...] = ()
    kind: MetricType = MetricType.GAUGE


@dataclass(frozen=True, slots=True)
class Histogram:
    """A histogram: cumulative counts by upper bound (as a label), and the sum of all times."""

    buckets: Sequence[tuple[str, int]]
    seconds: float


#: The metric's name, its label values, and its value.
Sample = tuple[str, tuple[str, ...], float | Histogram]

#: The label is not called "job", because Prometheus sets that one itself.
_JOB_LABELS: Final = ("queue", "job_name")

METRICS: Final[dict[str, Metric]] = {
    UP: Metric("Whether the database responded. If it did not, all other metrics are absent."),
    "pgjobs_problems": Metric("Problems that pgjobs_health reports.", ("severity",)),
    "pgjobs_problem": Metric(
        "1 for each problem that is not the symptom of another.", ("kind", "name", "severity")
    ),
    "pgjobs_queue_oldest_blocked_seconds": Metric(
        "How long the oldest job at a limit, group, breaker or pause has been due.", ("queue",)
    ),
    "pgjobs_queue_pending_jobs": Metric("Jobs ready to be claimed, up to 10,000.", ("queue",)),
    "pgjobs_queue_running_jobs": Metric("Running jobs.", ("queue",)),
    "pgjobs_queue_waiting_jobs": Metric(
        "Jobs that are not pending yet, by status, up to 10,000 across all queues.",
        ("queue", "status"),
    ),
    "pgjobs_queue_oldest_pending_seconds": Metric(
        "How long the oldest pending job has been due; 0 if none is pending.", ("queue",)
    ),
    "pgjobs_queue_target_seconds": Metric("How long a job may stay pending.", ("queue",)),
    "pgjobs_queue_tenants": Metric("Tenants that have pending jobs.", ("queue",)),
    "pgjobs_queue_workers": Metric(
        "Workers that serve the queue and are not draining.", ("queue",)
    ),
    "pgjobs_queue_slots": Metric(
        "Taken slots of the queue's workers, plus the free ones of its fullest pool.", ("queue",)
    ),
    "pgjobs_queue_wanted_slots": Metric(
        "Worker slots that the queue needs, for an autoscaler.", ("queue",)
    ),
    "pgjobs_pool_wanted_slots": Metric(
        "Worker slots that the queue needs in each pool, for an autoscaler.", ("queue", "pool")
    ),
    "pgjobs_queue_paused": Metric("Whether the queue is paused.", ("queue",)),
    "pgjobs_tenant_pending_jobs": Metric("Jobs ready to be claimed, up to 2,000.", ("tenant",)),
    "pgjobs_tenant_running_jobs": Metric("Running jobs.", ("tenant",)),
    "pgjobs_tenant_oldest_pending_seconds": Metric(
        "How long the tenant's oldest pending job has been due.", ("tenant",)
    ),
    "pgjobs_tenant_jobs_per_second": Metric(
        "Throughput over the tenant's last 100 finished jobs.", ("tenant",)
    ),
    "pgjobs_tenant_median_wait_seconds": Metric(
        "Median wait time of the tenant's last 100 jobs.", ("tenant",)
    ),
    "pgjobs_tenant_median_run_seconds": Metric(
        "Median run time of the tenant's last 100 jobs.", ("tenant",)
    ),
    "pgjobs_job_wait_seconds": Metric(
        "Time from when a job was due until a worker claimed it.",
        _JOB_LABELS,
        MetricType.HISTOGRAM,
    ),
    "pgjobs_job_run_seconds": Metric(
        "Run time of attempts, by outcome.", (*_JOB_LABELS, "outcome"), MetricType.HISTOGRAM
    ),
    "pgjobs_claim_seconds": Metric(
        "Duration of claim queries that returned jobs.", ("queue",), MetricType.HISTOGRAM
    ),
    "pgjobs_dead_jobs_total": Metric(
        "Jobs that failed permanently.", _JOB_LABELS, MetricType.COUNTER
    ),
    "pgjobs_lost_attempts_total": Metric(
        "Attempts whose worker or process died or lost its lease.", _JOB_LABELS, MetricType.COUNTER
    ),
    "pgjobs_workers": Metric("Workers that sent a heartbeat within the last lease duration."),
    "pgjobs_maintenance_alive": Metric("Whether a maintenance process is the leader."),
    "pgjobs_expired_leases": Metric("Running jobs whose lease has expired but is not yet reaped."),
    "pgjobs_overdue_jobs": Metric("Jobs that are due but have not become pending, up to 1,000."),
    "pgjobs_late_schedules": Metric("Schedules that are overdue or cannot fire, up to 1,000."),
    "pgjobs_default_partition_rows": Metric(
        "History rows in a DEFAULT partition instead of a daily one, up to 1,000 per table."
    ),
    "pgjobs_table_rows": Metric("Estimated live and dead rows in jobs_active.", ("state",)),
    "pgjobs_vacuum_age_seconds": Metric("Time since jobs_active was last vacuumed."),
    "pgjobs_transaction_id_age": Metric("Age of the server's oldest unfrozen transaction id."),
    "pgjobs_replication_lag_seconds": Metric(
        "Time until the slowest standby has flushed or replayed a commit.", ("stage",)
    ),
    "pgjobs_vacuum_held_back_transactions": Metric(
        "Transactions started since the oldest one that holds back vacuum."
    ),
    "pgjobs_breaker_state": Metric("1 for the breaker's current state.", ("breaker", "state")),
    "pgjobs_breaker_info": Metric("The reason for the breaker's state.", ("breaker", "reason")),
    "pgjobs_breaker_held_jobs": Metric("Jobs blocked by the breaker, up to 10,000.", ("breaker",)),
    "pgjobs_limit_waiting_jobs": Metric("Jobs blocked by the limit, up to 10,000.", ("limit",)),
}


def label_names(name: str) -> tuple[str, ...]:
    """Return a metric's label names, including ``shard`` if the project is sharded."""
    return (*METRICS[name].labels, *(["shard"] if get_settings().shards else []))


def read_samples() -> list[Sample]:
    """Return the current metrics of all databases. An unreachable one reports only ``UP``."""
    shards = [shard.settings for shard in get_shards().values()]
    if not get_settings().shards:
        return _read_shard_samples(shards[0])
    # Read in parallel, so that one hung shard does not use up the scrape timeout.
    with ThreadPoolExecutor(len(shards), "pgjobs-metrics") as executor:
        samples_by_shard = list(executor.map(_read_shard_samples, shards))
    labeled: list[Sample] = []
    for settings, samples in zip(shards, samples_by_shard, strict=True):
        labeled += [(name, (*labels, settings.database), value) for name, labels, value in samples]
    return labeled


def _read_shard_samples(settings: PgJobsSettings) -> list[Sample]:
    try:
        with connect(settings.database, "pgjobs metrics", _options(settings)) as connection:
            return read_samples_from(connection, settings)
    except psycopg.Error as error:
        logger.warning("could not read metrics: database=%s error=%s", settings.database, error)
        return [(UP, (), 0)]


def read_samples_from(
    connection: psycopg.Connection[tuple[object, ...]], settings: PgJobsSettings
) -> list[Sample]:
    """Return the metrics of one database, using an existing connection."""
    health = read_health(connection, settings)
    statistics = read_statistics(connection)
    histories = read_history(connection)
    by_queue = wanted_slots(health.queues, histories, statistics)
    by_pool = read_slots_by_pool(connection, health.queues, histories, statistics)
    return [
        (UP, (), 1),
        *_health_samples(health),
        *(("pgjobs_queue_wanted_slots", (queue,), slots) for queue, slots in by_queue.items()),
        *(("pgjobs_pool_wanted_slots", labels, slots) for labels, slots in by_pool.items()),
        *_waiting_samples(
            count_unfinished(connection, waiting=COUNT_AT_MOST, blocked=COUNT_AT_MOST)
        ),
        *_tenant_samples(list_tenants(connection, settings)),
        *samples_of_statistics(statistics),
    ]


def _health_samples(health: Health) -> Iterator[Sample]:
    vitals = health.vitals
    epochs = health.epochs
    errors = sum(problem.is_error for problem in health.causes)
    yield "pgjobs_problems", ("error",), errors
    yield "pgjobs_problems", ("warning",), len(health.causes) - errors
    # Several problems can have the same labels, such as the schedules of different tenants.
    for labels in dict.fromkeys(map(_problem_labels, health.problems)):
        yield "pgjobs_problem", labels, 1
    for queue_name, age in health.blocked_for.items():
        yield "pgjobs_queue_oldest_blocked_seconds", (queue_name,), age.total_seconds()
    yield "pgjobs_workers", (), vitals.workers
    yield "pgjobs_maintenance_alive", (), vitals.leader_id is not None
    yield "pgjobs_expired_leases", (), vitals.expired_leases
    yield "pgjobs_overdue_jobs", (), vitals.overdue
    yield "pgjobs_late_schedules", (), len(health.late)
    # ``default_rows`` counts the rows in each table's DEFAULT partition, and is None if that is
    # missing.
    yield (
        "pgjobs_default_partition_rows",
        (),
        sum(rows or 0 for rows in health.default_rows.values()),
    )
    yield "pgjobs_vacuum_held_back_transactions", (), epochs.next_xid - epochs.oldest_xid
    yield from samples_of_database(health.database)
    for queue in health.queues:
        yield from _queue_samples(queue)
    for breaker in health.breakers:
        yield from _breaker_samples(breaker, health.held_by(breaker).jobs)
    for limit, jobs in health.waiting.items():
        yield "pgjobs_limit_waiting_jobs", (limit,), jobs


def _problem_labels(problem: Problem) -> tuple[str, ...]:
    return problem.kind.value, problem.name, "error" if problem.is_error else "warning"


def _tenant_samples(rows: Iterable[TenantRow]) -> Iterator[Sample]:
    now = datetime.now(UTC)
    for row in rows:
        if not row.tenant_id:
            continue
        name = (str(row.tenant_id),)
        age = now - (row.oldest_at or now)
        yield "pgjobs_tenant_pending_jobs", name, row.pending
        yield "pgjobs_tenant_running_jobs", name, row.running
        yield "pgjobs_tenant_oldest_pending_seconds", name, max(0, age.total_seconds())
        yield "pgjobs_tenant_jobs_per_second", name, (row.per_minute or 0) / 60
        if row.usual_wait is not None and row.usual_run is not None:
            yield "pgjobs_tenant_median_wait_seconds", name, row.usual_wait.total_seconds()
            yield "pgjobs_tenant_median_run_seconds", name, row.usual_run.total_seconds()


def _queue_samples(queue: QueueState) -> Iterator[Sample]:
    name = (queue.queue_name,)
    age = queue.oldest_pending_age or timedelta(0)
    yield "pgjobs_queue_pending_jobs", name, queue.pending
    yield "pgjobs_queue_running_jobs", name, queue.running
    yield "pgjobs_queue_oldest_pending_seconds", name, age.total_seconds()
    yield "pgjobs_queue_target_seconds", name, queue.target.total_seconds()
    yield "pgjobs_queue_tenants", name, len(queue.tenants)
    yield "pgjobs_queue_workers", name, queue.workers
    yield "pgjobs_queue_slots", name, queue.slots
    yield "pgjobs_queue_paused", name, queue.is_paused


def _breaker_samples(breaker: BreakerState, blocked_jobs: int) -> Iterator[Sample]:
    for state in _BREAKER_STATES:
        yield "pgjobs_breaker_state", (breaker.name, state), breaker.state == state
    # A separate metric, because each new reason would start a new series of the state.
    yield "pgjobs_breaker_info", (breaker.name, breaker.reason), 1
    yield "pgjobs_breaker_held_jobs", (breaker.name,), blocked_jobs


def _waiting_samples(counts: Iterable[UnfinishedJobs]) -> Iterator[Sample]:
    for count in counts:
        yield "pgjobs_queue_waiting_jobs", (count.queue_name, count.status), count.jobs


def samples_of_statistics(statistics: Iterable[Statistic]) -> Iterator[Sample]:
    """Yield counters and histograms."""
    histograms: defaultdict[tuple[str, tuple[str, ...]], list[Statistic]] = defaultdict(list)
    for statistic in statistics:
        job = (statistic.queue_name, statistic.job_name)
        if statistic.kind == DEAD:
            yield "pgjobs_dead_jobs_total", job, statistic.count
        elif statistic.kind == LOST:
            yield "pgjobs_lost_attempts_total", job, statistic.count
        elif statistic.kind == WAIT:
            histograms["pgjobs_job_wait_seconds", job].append(statistic)
        elif statistic.kind == CLAIM:
            histograms["pgjobs_claim_seconds", (statistic.queue_name,)].append(statistic)
        elif statistic.kind in Outcome or statistic.kind == SUSPENDED:
            histograms["pgjobs_job_run_seconds", (*job, statistic.kind)].append(statistic)
    for (name, labels), buckets in histograms.items():
        yield name, labels, _build_histogram(buckets)


def _build_histogram(buckets: Sequence[Statistic]) -> Histogram:
    # Match buckets by bound, because another release may have used different bounds.
    counts = [0] * len(BOUNDS)
    for bucket in buckets:
        counts[bisect_left(BOUNDS, bucket.bound)] += bucket.count
    microseconds = sum(bucket.microseconds for bucket in buckets)
    sums = zip(_BOUNDS_AS_LABELS, accumulate(counts), strict=True)
    return Histogram(list(sums), microseconds / 1_000_000)


def _options(settings: PgJobsSettings) -> SessionOptions:
    timeout = min(settings.statement_timeout, _STATEMENT_TIMEOUT)
    return SessionOptions(
        keeps_state=settings.keeps_state,
        statement_timeout=timeout,
        response_timeout=timeout * RESPONSE_FACTOR,
    )


def samples_of_database(state: DatabaseState | None) -> Iterator[Sample]:
    """Yield the metrics of vacuum, wraparound and replication, unless the check is stale."""
    if state is None or state.age > STALE_AFTER:
        return
    yield "pgjobs_table_rows", ("live",), state.jobs.live
    yield "pgjobs_table_rows", ("dead",), state.jobs.dead
    if state.jobs.vacuumed_at is not None:
        yield "pgjobs_vacuum_age_seconds", (), time_since(state.jobs.vacuumed_at).total_seconds()
    yield "pgjobs_transaction_id_age", (), state.oldest_id
    for stage, seconds in (("flush", state.flush_lag), ("replay", state.replay_lag)):
        if seconds is not None:
            yield "pgjobs_replication_lag_seconds", (stage,), seconds
