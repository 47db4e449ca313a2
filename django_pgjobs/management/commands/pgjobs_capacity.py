"""``manage.py pgjobs_capacity``: estimate the writes, disk and workers that a load needs.

The costs are those that ``python -m benchmarks capacity`` measures, rounded. See
docs/explanation/capacity.md.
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
from ..answers import add_json_option, write_answer
from ..arguments import above_zero, positive, zero_or_more
from ..shard_command import PrintingCommand


@dataclass(frozen=True, slots=True)
class Cost:
    """Rows that are written, and bytes of WAL and of history."""

    rows: int
    wal: float
    history: float


_JOB: Final = Cost(rows=4, wal=1_800, history=400)
_BYTE_OF_ARGUMENTS: Final = Cost(rows=0, wal=2.5, history=1.25)
_RETRY: Final = Cost(rows=4, wal=3_100, history=1_800)
_RENEWAL: Final = Cost(rows=1, wal=200, history=0)

#: Share of the slots that is busy. With all of them busy, a backlog would never shrink.
_UTILIZATION: Final = 0.8

_DAY: Final = timedelta(days=1).total_seconds()


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """What a load needs. ``history_bytes`` is None where the history is kept for ever."""

    rows_per_second: float
    wal_bytes_per_second: float
    history_bytes_per_day: float
    history_bytes: float | None
    slots: int
    workers: int


def estimate(*, rate: float, seconds: float, size: int, retries: float) -> Estimate:
    """Return what a load needs with the settings of the project.

    Args:
        rate: jobs a second.
        seconds: that an attempt takes.
        size: of the arguments of a job, in bytes.
        retries: for each job.
    """
    settings = get_settings()
    # Little's law.
    running = rate * (1 + retries) * seconds
    per_second = {
        _JOB: rate,
        _BYTE_OF_ARGUMENTS: rate * size,
        _RETRY: rate * retries,
        _RENEWAL: running / settings.heartbeat_interval.total_seconds(),
    }.items()
    history = sum(cost.history * count for cost, count in per_second)
    kept = settings.history_retention
    slots = ceil(running / _UTILIZATION)
    return Estimate(
        rows_per_second=sum(cost.rows * count for cost, count in per_second),
        wal_bytes_per_second=sum(cost.wal * count for cost, count in per_second),
        history_bytes_per_day=history * _DAY,
        # A partition is dropped when its last row is old enough.
        history_bytes=None if kept is None else history * (kept.total_seconds() + _DAY),
        slots=slots,
        workers=ceil(slots / settings.concurrency),
    )


class Command(PrintingCommand):
    """Print an estimate. It needs no database."""

    help = "Estimate the writes, the WAL, the disk and the workers for so many jobs a second."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("rate", type=above_zero, help="Jobs a second.")
        parser.add_argument(
            "--seconds", type=above_zero, default=1.0, help="Mean time of an attempt; 1."
        )
        parser.add_argument(
            "--size", type=positive, default=100, help="Bytes of a job's arguments; 100."
        )
        parser.add_argument(
            "--retries", type=zero_or_more, default=0.0, help="For each job, such as 0.02; 0."
        )
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        load = {name: options[name] for name in ("rate", "seconds", "size", "retries")}
        needed = estimate(**load)
        write_answer(self.stdout, needed, _lines_of(needed), options)


def _lines_of(needed: Estimate) -> Iterator[str]:
    wal, total = needed.wal_bytes_per_second, needed.history_bytes
    kept = "kept for ever" if total is None else f"{filesizeformat(total)} in all"
    yield f"rows written: {needed.rows_per_second:,.0f} a second"
    yield f"WAL: {filesizeformat(wal)} a second, {filesizeformat(wal * _DAY)} a day"
    yield f"history: {filesizeformat(needed.history_bytes_per_day)} a day, {kept}"
    yield f"slots: {needed.slots:,}"
    yield f"workers of {get_settings().concurrency} threads: {needed.workers:,}"
