"""Error groups: failed attempts, grouped by the fingerprint of their error."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from datetime import timedelta
from typing import Final

from django.db import connections

from ..conf import get_settings
from ..store.execute import Executor
from ..store.monitoring.errors import ErrorGroup, count_failed_jobs, read_error_groups

#: Attempts of a group are counted no further.
_COUNT_AT_MOST: Final = 10_000

_BARS: Final = 48


def error_groups(
    connection: Executor | None = None,
    *,
    within: timedelta = timedelta(days=1),
    job: str | None = None,
    tenants: Collection[int] | None = None,
    bars: int = _BARS,
    limit: int = 50,
    dead_for: timedelta | None = None,
    first_within: timedelta | None = None,
) -> list[ErrorGroup]:
    """Return the recent errors in groups: those with dead jobs first, then the most frequent.

    A group has the errors of one class that passed through the same functions: see
    ``definitions.errors.fingerprint_of``.

    Args:
        connection: to the tables; Django's unless given.
        within: attempts that ended no longer ago than this.
        job: only of jobs of this name.
        tenants: only of these tenants.
        bars: parts of that time in which attempts are counted, for a chart.
        limit: most groups.
        dead_for: count only jobs that have died in this time until now.
        first_within: look back no further for the first attempt, but at least ``within``.
    """
    connection = connection or connections[get_settings().database]
    groups = summarize_errors(
        connection,
        within=within,
        job=job,
        tenants=tenants,
        bars=bars,
        limit=limit,
        dead_for=dead_for,
        first_within=first_within,
    )
    counts = count_failed_jobs(
        connection,
        [group.fingerprint for group in groups],
        within=within,
        job_name=job,
        tenants=tenants,
        most=_COUNT_AT_MOST,
    )
    return [replace(group, jobs=jobs) for group, jobs in zip(groups, counts, strict=True)]


def summarize_errors(
    connection: Executor,
    *,
    within: timedelta,
    job: str | None = None,
    tenants: Collection[int] | None = None,
    bars: int = _BARS,
    limit: int,
    dead_for: timedelta | None = None,
    first_within: timedelta | None = None,
) -> list[ErrorGroup]:
    """Return ``error_groups`` in one statement, for the admin: ``jobs`` is not counted."""
    return read_error_groups(
        connection,
        within=within,
        job_name=job,
        tenants=tenants,
        most=_COUNT_AT_MOST,
        bars=bars,
        limit=limit,
        dead_for=dead_for,
        first_within=first_within and max(within, first_within),
    )
