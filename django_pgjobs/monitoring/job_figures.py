"""What the jobs of each name did in the last day or week, by period and by release.

Workers count attempts per job name and half hour, so the size of the history doesn't matter. Those
counts cover all jobs. For a user who may see only some, the newest of their jobs are counted. Each
attempt counts for the release of its worker, so a rolling deploy doesn't blur the figures.

*Figures* are the counts and the total run time that the pages show. A *span* is the time that a
page covers, and a *period* is one bar of its chart.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from math import ceil, sqrt
from typing import Any, Final, Self

from django.db.models import Max, Min, QuerySet, Sum

from ..conf import get_connection
from ..conf.releases import release_or_checksum
from ..models.job_names import JobPeriod
from ..states import JobStatus
from ..store.monitoring.server import read_now
from ..store.monitoring.statistics import MERGED_PERIOD, PERIODS_KEPT
from .status.problems import COUNT_AT_MOST

_COUNTS: Final = ("completed", "failed", "dead", "microseconds")

#: Percentiles come from this many jobs of the history: the workers' histograms are too coarse.
_TIMED_AT_MOST: Final = 1_000


#: A change is ranked only if each release has this many samples.
ENOUGH: Final = 10

#: A mean run time varies by this much without any cause in the code.
_NOISE_RATIO: Final = 1.2
_NOISE_TIME: Final = timedelta(milliseconds=10)

#: A failure rate varies by this many standard errors without any cause in the code.
_NOISE_ERRORS: Final = 2


@dataclass(frozen=True, slots=True)
class Span:
    """The time that a page covers: a number of periods, the last of which is still running."""

    period: timedelta
    periods: int

    def read_start(self) -> datetime:
        """Return the start of the first period, aligned as in store/sql/fragments/periods.sql."""
        now = read_now(get_connection()).astimezone(UTC)
        elapsed_in_period = (now - datetime(2020, 1, 1, tzinfo=UTC)) % self.period
        return now - elapsed_in_period - (self.periods - 1) * self.period

    def end_of(self, since: datetime) -> datetime:
        """Return the end of the last period."""
        return since + self.periods * self.period

    def index_of(self, time: datetime, since: datetime) -> int:
        """Return the index of a time's period. Without USE_TZ, the time is naive and local."""
        return min((time.astimezone(UTC) - since) // self.period, self.periods - 1)


HOUR: Final = Span(timedelta(minutes=1), 60)

#: Must match the 30-minute period in which the statement add_statistics stores the counts.
DAY: Final = Span(timedelta(minutes=30), 48)

#: Older half hours are merged into periods of the length ``MERGED_PERIOD``.
WEEK: Final = Span(MERGED_PERIOD, PERIODS_KEPT // MERGED_PERIOD)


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
    def attempts(self) -> int:
        """The attempts that completed or failed."""
        return self.completed + self.failed

    @property
    def run_time(self) -> timedelta | None:
        """The mean run time of the completed jobs."""
        if not self.completed:
            return None
        return timedelta(microseconds=self.microseconds / self.completed)

    @property
    def failed_percent(self) -> float | None:
        """The share of attempts that failed."""
        return 100 * self.failed / self.attempts if self.attempts else None


@dataclass(frozen=True, slots=True)
class Activity:
    """The figures of a span, by job name or by the index of the period.

    Attributes:
        since: the start of the first period.
        is_cut: whether only the newest jobs were counted.
    """

    since: datetime
    figures: dict[Any, Figures]
    is_cut: bool = False


@dataclass(frozen=True, slots=True)
class Percentiles:
    """The median and the 95th percentile of the run times of a number of jobs."""

    jobs: int
    median: timedelta
    p95: timedelta


def read_activity(name: str | None, visible: QuerySet[Any] | None, span: Span) -> Activity:
    """Return the figures of one job name by period or, without a name, the totals by name.

    ``visible`` is the finished jobs that the user may see, or None if they may see all.
    """
    since = span.read_start()
    if visible is not None:
        return _count_history(visible, name, span, since)
    periods = JobPeriod.objects.filter(period__gte=since)
    if name is None:
        totals = _sum_figures(periods.values_list("job_name"))
        return Activity(since, {job_name: figures for (job_name,), figures in totals})
    return Activity(since, _sum_by_period(periods.filter(job_name=name), span, since))


def read_week(since: datetime) -> list[Figures]:
    """Return the figures of all job names together, for each period of the week."""
    figures = _sum_by_period(JobPeriod.objects.filter(period__gte=since), WEEK, since)
    return [figures.get(index, Figures()) for index in range(WEEK.periods)]


def _sum_by_period(periods: QuerySet[Any], span: Span, since: datetime) -> dict[int, Figures]:
    figures: defaultdict[int, Figures] = defaultdict(Figures)
    for (period,), period_figures in _sum_figures(periods.values_list("period")):
        figures[span.index_of(period, since)] += period_figures
    return dict(figures)


def read_percentiles(name: str, visible: QuerySet[Any], span: Span) -> Percentiles | None:
    """Time the completed jobs among the newest finished ones. Return None if there are none."""
    newest = _newest(visible, name, span, span.read_start())
    rows = newest.values_list("status", "locked_at", "completed_at")[:_TIMED_AT_MOST]
    times = sorted(
        finished - started
        for status, started, finished in rows
        if status == JobStatus.COMPLETED and started
    )
    if not times:
        return None
    median, p95 = (times[ceil(len(times) * percent / 100) - 1] for percent in (50, 95))
    return Percentiles(len(times), median, p95)


def _sum_figures(groups: QuerySet[Any]) -> list[tuple[Any, Figures]]:
    """Sum the figures of ``JobPeriod`` rows, grouped by the columns of their ``values_list()``.

    For ``values_list("job_name")``, return pairs such as ``(("shop.mail",), Figures(…))``.
    """
    rows = groups.annotate(**{f"all_{name}": Sum(name) for name in _COUNTS})
    # Each row has the columns of its group, followed by the sums.
    first_sum = -len(_COUNTS)
    return [(row[:first_sum], Figures(*row[first_sum:])) for row in rows]


def _newest(jobs: QuerySet[Any], name: str | None, span: Span, since: datetime) -> QuerySet[Any]:
    recent = jobs.filter(completed_at__gte=since, completed_at__lt=span.end_of(since))
    return (recent if name is None else recent.filter(job_name=name)).order_by("-pk")


def _count_history(jobs: QuerySet[Any], name: str | None, span: Span, since: datetime) -> Activity:
    """Compute the figures from the newest finished jobs, for a user who may not see all jobs.

    A job's failed attempts are counted in the period in which the job ended.
    """
    columns = ("job_name", "status", "attempt", "locked_at", "completed_at")
    rows = list(_newest(jobs, name, span, since).values_list(*columns)[:COUNT_AT_MOST])
    figures: defaultdict[Any, Figures] = defaultdict(Figures)
    for job_name, status, attempts, started, finished in rows:
        key = job_name if name is None else span.index_of(finished, since)
        if status == JobStatus.COMPLETED:
            took = (finished - (started or finished)) // timedelta(microseconds=1)
            figures[key] += Figures(completed=1, failed=max(attempts - 1, 0), microseconds=took)
        elif status == JobStatus.DEAD:
            figures[key] += Figures(failed=attempts, dead=1)
    return Activity(since, dict(figures), is_cut=len(rows) >= COUNT_AT_MOST)


@dataclass(frozen=True, slots=True)
class Release:
    """A release, when it first ran a job name, and what the attempts on it did."""

    name: str
    first_seen: datetime
    figures: Figures


@dataclass(frozen=True, slots=True)
class Change:
    """How a job name does on its latest release, compared with the previous one."""

    before: Release
    after: Release

    @property
    def has_few_runs(self) -> bool:
        """Whether too few jobs have completed to trust a change of the run time."""
        return min(self.before.figures.completed, self.after.figures.completed) < ENOUGH

    @property
    def has_few_attempts(self) -> bool:
        """Whether there are too few attempts to trust a change of the failure rate."""
        return min(self.before.figures.attempts, self.after.figures.attempts) < ENOUGH

    @property
    def slowdown(self) -> float:
        """The growth of the mean run time in percent; 0 if it is unknown or within the noise."""
        before = self.before.figures.run_time
        after = self.after.figures.run_time
        if not before or not after or abs(after - before) < _NOISE_TIME:
            return 0
        ratio = after / before
        return 100 * (ratio - 1) if max(ratio, 1 / ratio) >= _NOISE_RATIO else 0

    @property
    def failure_rise(self) -> float:
        """The growth of the failure rate in percentage points; 0 if chance would explain it."""
        before = self.before.figures
        after = self.after.figures
        if not before.attempts or not after.attempts:
            return 0
        # A two-proportion z-test.
        rise = after.failed / after.attempts - before.failed / before.attempts
        pooled = (before.failed + after.failed) / (before.attempts + after.attempts)
        error = sqrt(pooled * (1 - pooled) * (1 / before.attempts + 1 / after.attempts))
        return 100 * rise if abs(rise) > _NOISE_ERRORS * error else 0

    @property
    def is_slower(self) -> bool:
        """Whether the run time has grown, with enough samples to say so."""
        return self.slowdown > 0 and not self.has_few_runs

    @property
    def fails_more(self) -> bool:
        """Whether the failure rate has grown, with enough samples to say so."""
        return self.failure_rise > 0 and not self.has_few_attempts


def read_releases(names: Sequence[str] | None) -> dict[str, list[Release]]:
    """Return the last week's releases of some job names or of all, the latest first.

    The latest is the one that ran last, which after a rollback is not the newest. Of those that
    ran in the same period, it is the release of this process, or else the newest.
    """
    current = release_or_checksum()
    groups = _periods(names).values_list("job_name", "release")
    sums = _sum_figures(groups.annotate(first=Min("first_seen"), last=Max("period")))
    # Each is a sort key for the order above, a job name, and one of its releases.
    ranked = [
        ((last, release == current, first), job_name, Release(release, first, figures))
        for (job_name, release, first, last), figures in sums
    ]
    releases: defaultdict[str, list[Release]] = defaultdict(list)
    for _rank, job_name, release in sorted(ranked, key=lambda entry: entry[0], reverse=True):
        releases[job_name].append(release)
    return dict(releases)


def read_changes(names: Sequence[str] | None) -> dict[str, Change]:
    """Return the change of each job name that two or more releases have run. None means all."""
    return {
        name: _latest_change(releases)
        for name, releases in read_releases(names).items()
        if len(releases) > 1
    }


def read_deploys(name: str) -> list[datetime]:
    """Return when a job name began to run on another release, including rollbacks."""
    periods: defaultdict[datetime, dict[str, datetime]] = defaultdict(dict)
    rows = _periods([name]).order_by("first_seen").values_list("period", "release", "first_seen")
    for period, release, first_seen in rows:
        periods[period][release] = first_seen
    # Go through the periods in order. A release starts when it ran in one but not in the last.
    starts: list[tuple[str, datetime]] = []
    previous: dict[str, datetime] = {}
    for running in periods.values():
        starts += [(release, time) for release, time in running.items() if release not in previous]
        # If the release that started last no longer runs, it was rolled back to one that does. The
        # line above misses a rollback so quick that the old release ran in every period.
        if starts[-1][0] not in running:
            starts.append(next(iter(running.items())))
        previous = running
    # The first release was already there when these figures began.
    return [time for _release, time in starts[1:]]


def _latest_change(releases: Sequence[Release]) -> Change:
    latest, *earlier = releases
    # A release that was replaced at once would never have enough samples.
    sampled = (release for release in earlier if release.figures.attempts >= ENOUGH)
    return Change(next(sampled, earlier[0]), latest)


def _periods(names: Sequence[str] | None) -> QuerySet[Any]:
    periods = JobPeriod.objects.filter(period__gte=WEEK.read_start()).exclude(release="")
    return periods if names is None else periods.filter(job_name__in=names)
