"""``manage.py pgjobs_capacity``: estimate the writes, disk and workers that a load needs.

The costs are rounded measurements from ``python -m benchmarks capacity``.
"""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from math import ceil
from typing import Any, Final

from django.template.defaultfilters import filesizeformat

from ...conf import get_settings
from ..arguments import above_zero, byte_size, in_seconds, zero_or_more
from ..shard_command import PrintingCommand


@dataclass(frozen=True, slots=True)
class Cost:
    """The rows written, and the bytes of WAL and of history."""

    rows: int
    wal: float
    history: float


_JOB: Final = Cost(rows=4, wal=1_800, history=400)
_BYTE_OF_ARGUMENTS: Final = Cost(rows=0, wal=2.5, history=1.25)
_RETRY: Final = Cost(rows=4, wal=2_500, history=1_200)
_LEASE_RENEWAL: Final = Cost(rows=1, wal=200, history=0)

#: The target fraction of busy worker slots. If all were busy, a backlog would never shrink.
_UTILIZATION: Final = 0.8

_DAY: Final = timedelta(days=1).total_seconds()


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """The resources that a load needs. ``history_bytes`` is None if history is kept forever."""

    rows_per_second: float
    wal_bytes_per_second: float
    history_bytes_per_day: float
    history_bytes: float | None
    slots: int
    workers: int


def estimate(*, rate: float, seconds: float, size: int, retries: float) -> Estimate:
    """Estimate the resources that a load needs with the project's settings.

    Args:
        rate: jobs per second.
        seconds: the mean duration of an attempt.
        size: the size of a job's arguments, in bytes.
        retries: the mean number of retries per job.
    """
    settings = get_settings()
    # Little's law: the attempts running at once are their rate times their duration.
    running = rate * (1 + retries) * seconds
    costs_and_rates = {
        _JOB: rate,
        _BYTE_OF_ARGUMENTS: rate * size,
        _RETRY: rate * retries,
        _LEASE_RENEWAL: running / settings.heartbeat_interval.total_seconds(),
    }.items()
    history = sum(cost.history * count for cost, count in costs_and_rates)
    retention = settings.history_retention
    slots = ceil(running / _UTILIZATION)
    return Estimate(
        rows_per_second=sum(cost.rows * count for cost, count in costs_and_rates),
        wal_bytes_per_second=sum(cost.wal * count for cost, count in costs_and_rates),
        history_bytes_per_day=history * _DAY,
        # A partition is dropped when its last row is old enough.
        history_bytes=None if retention is None else history * (retention.total_seconds() + _DAY),
        slots=slots,
        workers=ceil(slots / settings.concurrency),
    )


class Command(PrintingCommand):
    help = "Estimate the row writes, WAL, disk space and workers needed for a given throughput."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("rate", type=above_zero, help="Throughput in jobs per second.")
        parser.add_argument(
            "--seconds",
            type=in_seconds,
            default=1.0,
            help="Mean duration of an attempt, in seconds or with a unit. Defaults to 1.",
        )
        parser.add_argument(
            "--size",
            type=byte_size,
            default=100,
            help="Size of a job's arguments, in bytes or with a unit. Defaults to 100.",
        )
        parser.add_argument(
            "--retries",
            type=zero_or_more,
            default=0.0,
            help="Mean number of retries per job, such as 0.02. Defaults to 0.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        load = {name: options[name] for name in ("rate", "seconds", "size", "retries")}
        needed = estimate(**load)
        self.write(needed, _format_estimate(needed), options)


def _format_estimate(needed: Estimate) -> Iterator[str]:
    wal = needed.wal_bytes_per_second
    total = needed.history_bytes
    kept = "kept forever" if total is None else f"{filesizeformat(total)} in total"
    yield f"rows written: {needed.rows_per_second:,.0f} per second"
    yield f"WAL: {filesizeformat(wal)} per second, {filesizeformat(wal * _DAY)} per day"
    yield f"history: {filesizeformat(needed.history_bytes_per_day)} per day, {kept}"
    yield f"slots: {needed.slots:,}"
    yield f"workers with {get_settings().concurrency} threads: {needed.workers:,}"
