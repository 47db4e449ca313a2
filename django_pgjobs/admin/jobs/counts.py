"""Job counts by state that stop at a limit.

The limit applies to the rows examined. If it applied to the matches, a count with no matches would
read the whole table.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from django.db import models

from ...monitoring.database.findings import format_number

#: The number at which the count of one state stops.
COUNTED_AT_MOST: Final = 10_000


@dataclass(frozen=True, slots=True)
class Count:
    """A number of jobs. ``is_cut`` is true if there may be more."""

    jobs: int
    is_cut: bool = False

    def __str__(self) -> str:
        text = format_number(self.jobs)
        return f"{text}+" if self.is_cut else text


def count_jobs(
    rows: models.QuerySet[Any], condition: models.Q | None = None, *, roughly: bool = False
) -> Count:
    """Count ``rows`` up to ``COUNTED_AT_MOST``. With a ``condition``, count only its matches.

    With ``roughly``, stop ten times sooner.
    """
    max_count = COUNTED_AT_MOST // 10 if roughly else COUNTED_AT_MOST
    # With a condition, examine extra rows, so that a state that most rows have still shows
    # "10,000+" instead of "9,873+".
    limit = max_count + 1 + (max_count // 5 if condition else 0)
    if rows.query.distinct:
        # Compare ids instead of whole rows.
        rows = rows.values("pk")
    if condition:
        # The flag is null for a row that doesn't match, and COUNT skips nulls.
        flagged = rows.annotate(is_counted=models.Case(models.When(condition, then=True)))
        totals = flagged[:limit].aggregate(
            examined=models.Count("*"), found=models.Count("is_counted")
        )
        examined = totals["examined"]
        matches = totals["found"]
    else:
        examined = matches = rows[:limit].count()
    return Count(min(matches, max_count), is_cut=examined == limit or matches > max_count)
