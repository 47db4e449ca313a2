"""Bounded counts of jobs by state, all in one statement.

The bound is on the rows that are examined. One on those that are found would let a count of none
read the whole table. The exception is the count of all completed jobs: see ``in_history``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from django.core.exceptions import EmptyResultSet
from django.db import models
from django.db.models import Q
from django.utils.formats import number_format

from ...states import JobStatus
from ...store.bundles import EACH, Bundle

#: Jobs of each state are counted no further.
COUNTED_AT_MOST: Final = 10_000


@dataclass(frozen=True, slots=True)
class Count:
    """A number of jobs; ``is_cut`` if there may be more."""

    jobs: int
    is_cut: bool = False

    def __str__(self) -> str:
        text = number_format(self.jobs, force_grouping=True)
        return f"{text}+" if self.is_cut else text


@dataclass(frozen=True, slots=True)
class Counted:
    """Jobs to count: among the first of ``rows``, those that meet ``condition``.

    Attributes:
        is_roughly: ten times fewer are counted.
        status: what ``EACH`` stands for in ``rows``, if they have it.
    """

    rows: models.QuerySet[Any]
    condition: Q = field(default_factory=Q)
    is_roughly: bool = False
    status: JobStatus | None = None

    @property
    def most(self) -> int:
        """The number at which the count stops."""
        return COUNTED_AT_MOST // 10 if self.is_roughly else COUNTED_AT_MOST

    @property
    def examined(self) -> int:
        """The rows to examine: some more, so that a common state reaches the round number."""
        return self.most + 1 + (self.most // 5 if self.condition else 0)


def in_history(jobs: models.QuerySet[Any], status: JobStatus) -> Counted:
    """Return the bounded count of one final state over all partitions of the history."""
    if status == JobStatus.COMPLETED:
        # Bounded by what is found: nearly all rows are, and a sample may have hit a run of others.
        return Counted(jobs.filter(status=status).order_by(), is_roughly=True)
    # The same for both states of that index: to plan all partitions costs more than to count.
    rows = jobs.filter(status__gt=JobStatus.COMPLETED, status=EACH).order_by()
    return Counted(rows, is_roughly=True, status=status)


def count_all(jobs: Mapping[str, Counted]) -> dict[str, Count]:
    """Return each count. Equal querysets, as of the states that share an index, are asked once."""
    scans: dict[str, dict[str, Counted]] = {}
    for name, one in jobs.items():
        with suppress(EmptyResultSet):
            rows = one.rows[: one.examined]
            scans.setdefault(repr(rows.query.get_compiler(using=rows.db).as_sql()), {})[name] = one
    bundle = Bundle()
    asked = [(scan, _ask(bundle, list(scan.values()))) for scan in scans.values()]
    counts = dict.fromkeys(jobs, Count(0))
    for scan, answer in asked:
        for (name, one), (examined, found) in zip(scan.items(), answer(), strict=True):
            is_cut = examined == one.examined or found > one.most
            counts[name] = Count(min(found, one.most), is_cut)
    return counts


def _ask(bundle: Bundle, scan: Sequence[Counted]) -> Callable[[], list[tuple[int, int]]]:
    """Add counts of equal rows; return a getter of how many each has examined, and found."""
    rows = scan[0].rows[: scan[0].examined]
    if statuses := [one.status.value for one in scan if one.status]:
        each = bundle.count_each(rows, statuses)
        return lambda: [(found, found) for found in each()]
    counts = bundle.counts(rows, [one.condition for one in scan])
    return lambda: [(counts()[0], found) for found in counts()[1:]]
