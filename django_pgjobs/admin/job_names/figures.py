"""What the jobs of each name did in the last 24 hours, and how many are unfinished.

Workers count attempts per job name and half hour, so the size of the history doesn't matter. Those
counts cover all jobs. For a user who may see only some, the newest of their jobs are counted.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final, Self

from django.db.models import Case, Count, Min, Q, QuerySet, Sum, TextField, Value, When
from django.db.models.functions import Cast

from ...conf import get_connection
from ...models.job_names import JobPeriod
from ...models.steps import is_waiting
from ...observability.status.problems import COUNT_AT_MOST
from ...states import JobStatus
from ...store.monitoring.transactions import read_now
from ..jobs.lists import Suspension

#: As in sql/finish/add_statistics.sql.
PERIOD: Final = timedelta(minutes=30)
PERIODS: Final = 48

_COUNTS: Final = ("completed", "failed", "dead", "microseconds")
_RELEASES_AT_MOST: Final = 20

#: The names of unfinished jobs aren't indexed, because every enqueue would pay for it.
_UNFINISHED_AT_MOST: Final = 50_000


@dataclass(frozen=True, slots=True)
class Figures:
    """Completed jobs, failed attempts and dead jobs, and the total run time of the completed."""

    completed: int = 0
    failed: int = 0
    dead: int = 0
    microseconds: int = 0

    def __add__(self, other: Self) -> Self:
        return type(self)(*(getattr(self, name) + getattr(other, name) for name in _COUNTS))

    @property
    def run_time(self) -> timedelta | None:
        """The mean run time of the completed jobs."""
        if not self.completed:
            return None
        return timedelta(microseconds=self.microseconds / self.completed)

    @property
    def failed_percent(self) -> float | None:
        """The share of attempts that failed."""
        attempts = self.completed + self.failed
        return 100 * self.failed / attempts if attempts else None


@dataclass(frozen=True, slots=True)
class Day:
    """The figures of the last 24 hours, by job name or by the index of the period.

    Attributes:
        since: the start of the first period.
        is_cut: whether only the newest jobs were counted.
    """

    since: datetime
    figures: dict[Any, Figures]
    is_cut: bool = False


@dataclass(frozen=True, slots=True)
class Release:
    """A release, when it first ran a job name, and what the attempts on it did."""

    name: str
    first_seen: datetime
    figures: Figures


def read_day(name: str | None, visible: QuerySet[Any] | None) -> Day:
    """Return the figures of one job name by period or, without a name, the totals by name.

    ``visible`` is the finished jobs that the user may see, or None if they may see all.
    """
    now = read_now(get_connection())
    since = now - (now - datetime(2020, 1, 1, tzinfo=UTC)) % PERIOD - (PERIODS - 1) * PERIOD
    if visible is not None:
        return _count_history(
            visible if name is None else visible.filter(job_name=name), name, since
        )
    periods = JobPeriod.objects.filter(period__gte=since)
    if name is None:
        return Day(since, {key: one for (key,), one in _sum(periods.values_list("job_name"))})
    sums = _sum(periods.filter(job_name=name).values_list("period"))
    return Day(since, {index_of(period, since): one for (period,), one in sums})


def read_releases(name: str, since: datetime) -> list[Release]:
    """Return the latest releases that have run jobs with a name since then, the newest first."""
    periods = JobPeriod.objects.filter(job_name=name, period__gte=since).exclude(release="")
    releases = periods.values_list("release").annotate(first=Min("first_seen")).order_by("-first")
    sums = _sum(releases, most=_RELEASES_AT_MOST)
    return [Release(release, first, one) for (release, first), one in sums]


def count_unfinished(
    name: str | None, jobs: QuerySet[Any]
) -> tuple[dict[str, Counter[str]], bool]:
    """Count the newest jobs by name and status. Also return whether there are older ones."""
    ids = jobs.order_by("-pk").values_list("pk", flat=True)
    too_old = next(iter(ids[_UNFINISHED_AT_MOST : _UNFINISHED_AT_MOST + 1]), 0)
    newest = jobs.filter(pk__gt=too_old, **({} if name is None else {"job_name": name}))
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    waiting = When(Q(status=JobStatus.RETRYABLE) & is_waiting(), Value(Suspension.WAITING.value))
    state = Case(waiting, default=Cast("status", TextField()), output_field=TextField())
    for job_name, status, count in (
        newest.order_by().values_list("job_name", state).annotate(Count("pk"))
    ):
        counts[job_name][status] = count
    return dict(counts), bool(too_old)


def index_of(time: datetime, since: datetime) -> int:
    """Return the index of the period that a time is in. Without USE_TZ, it is naive and local."""
    return min((time.astimezone(UTC) - since) // PERIOD, PERIODS - 1)


def _sum(groups: QuerySet[Any], most: int = COUNT_AT_MOST) -> list[tuple[Any, Figures]]:
    rows = groups.annotate(**{f"all_{name}": Sum(name) for name in _COUNTS})[:most]
    return [(row[: -len(_COUNTS)], Figures(*row[-len(_COUNTS) :])) for row in rows]


def _count_history(jobs: QuerySet[Any], name: str | None, since: datetime) -> Day:
    """Count the newest finished jobs. Their failed attempts count when the job finished."""
    recent = jobs.filter(completed_at__gte=since, completed_at__lt=since + PERIODS * PERIOD)
    columns = ("job_name", "status", "attempt", "locked_at", "completed_at")
    rows = list(recent.order_by("-pk").values_list(*columns)[:COUNT_AT_MOST])
    figures: defaultdict[Any, Figures] = defaultdict(Figures)
    for job_name, status, attempts, started, finished in rows:
        key = job_name if name is None else index_of(finished, since)
        if status == JobStatus.COMPLETED:
            took = (finished - (started or finished)) // timedelta(microseconds=1)
            figures[key] += Figures(completed=1, failed=max(attempts - 1, 0), microseconds=took)
        elif status == JobStatus.DEAD:
            figures[key] += Figures(failed=attempts, dead=1)
    return Day(since, dict(figures), is_cut=len(rows) >= COUNT_AT_MOST)
