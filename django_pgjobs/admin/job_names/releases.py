"""The releases that have run each job name, and what changed from one to the next.

Each attempt counts for the release of its worker, so a rolling deploy doesn't blur the figures.

A job name's statistics are stored per release and *period*, which is half an hour or, for older
ones, several hours. *Figures* are the counts and the total run time.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from math import sqrt
from typing import Any, Final

from django.db.models import Max, Min, QuerySet

from ...conf.releases import release_or_checksum
from ...models.job_names import JobPeriod
from .figures import WEEK, Figures, sum_figures

#: A change is ranked only if each release has this many samples.
ENOUGH: Final = 10

#: A mean run time varies by this much without any cause in the code.
_NOISE_RATIO: Final = 1.2
_NOISE_TIME: Final = timedelta(milliseconds=10)

#: A failure rate varies by this many standard errors without any cause in the code.
_NOISE_ERRORS: Final = 2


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
    sums = sum_figures(groups.annotate(first=Min("first_seen"), last=Max("period")))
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
