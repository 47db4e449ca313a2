"""Bounded counts of jobs by state, all in one statement.

The bound is on the rows that are examined. One on those that are found would let a count of none
read the whole table.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from django.core.exceptions import EmptyResultSet
from django.db import models
from django.db.models import Q
from django.utils.formats import number_format

from ...store.bundles import Bundle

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


def count_all(jobs: Mapping[str, tuple[models.QuerySet[Any], Q]]) -> dict[str, Count]:
    """Count among the first rows of each queryset those that meet its condition.

    Querysets that are equal, as those of the states that share an index, are read once.
    """
    scans: dict[str, tuple[models.QuerySet[Any], dict[str, Q]]] = {}
    for name, (rows, condition) in jobs.items():
        with suppress(EmptyResultSet):
            key = repr(rows.query.get_compiler(using=rows.db).as_sql())
            _rows, conditions = scans.setdefault(key, (rows, {}))
            conditions[name] = condition
    bundle = Bundle()
    asked = [
        (conditions, bundle.counts(rows[: _most(conditions)], list(conditions.values())))
        for rows, conditions in scans.values()
    ]
    counts = dict.fromkeys(jobs, Count(0))
    for conditions, answer in asked:
        examined, *numbers = answer()
        for name, found in zip(conditions, numbers, strict=True):
            is_cut = examined == _most(conditions) or found > COUNTED_AT_MOST
            counts[name] = Count(min(found, COUNTED_AT_MOST), is_cut)
    return counts


def _most(conditions: Mapping[str, Q]) -> int:
    """Return the rows to examine: some more, so that a common state reaches the round number."""
    return COUNTED_AT_MOST + 1 + (COUNTED_AT_MOST // 5 if any(conditions.values()) else 0)
