"""Bounded counts of jobs by state, all in one statement.

The bound is on the rows that are examined. One on those that are found would let a count of none
read the whole table.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from django.db import models
from django.db.models import BooleanField, ExpressionWrapper, Q, Subquery
from django.db.models.sql import Query
from django.db.models.sql.constants import SINGLE
from django.utils.formats import number_format

from ...conf import get_settings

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


class Tally(Subquery):
    """An array of two numbers: the rows of a queryset that are wanted, and all of them."""

    template = (
        "(SELECT ARRAY[count(*) FILTER (WHERE is_wanted), count(*)] "
        "FROM (%(subquery)s) AS counted)"
    )


def count_all(jobs: Mapping[str, tuple[models.QuerySet[Any], Q]]) -> dict[str, Count]:
    """Count among the first rows of each queryset those that meet its condition."""
    # Some more, so that a state which most of the rows have reaches the round number.
    most = COUNTED_AT_MOST + COUNTED_AT_MOST // 5 + 1
    # A query of no table, as those by which Django checks constraints.
    query = Query(None)
    for name, (rows, condition) in jobs.items():
        marked = rows.values(is_wanted=ExpressionWrapper(condition, BooleanField()))
        query.add_annotation(Tally(marked[:most]), name)
    tallies: Any = query.get_compiler(using=get_settings().database).execute_sql(SINGLE)
    return {
        name: Count(min(found, COUNTED_AT_MOST), examined == most or found > COUNTED_AT_MOST)
        for name, (found, examined) in zip(jobs, (one or (0, 0) for one in tallies), strict=True)
    }
