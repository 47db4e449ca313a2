"""Error groups: failed attempts, grouped by the fingerprint of their error."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import timedelta

from ..conf import get_connection
from ..definitions.registry import registry
from ..handler.errors import fingerprint_and_older_forms
from ..store.execute import Executor
from ..store.monitoring.errors import BARS, ErrorGroup, count_failed_jobs, read_error_groups


def error_groups(
    connection: Executor | None = None,
    *,
    within: timedelta = timedelta(days=1),
    job: str | None = None,
    tenants: Collection[int] | None = None,
    bars: int = BARS,
    limit: int = 50,
    dead_for: timedelta | None = None,
    first_within: timedelta | None = None,
) -> list[ErrorGroup]:
    """Return recent errors in groups: those with dead jobs first, then the most frequent.

    Errors belong to the same group if they have the same class and passed through the same
    functions.

    Args:
        connection: the database connection. Defaults to Django's.
        within: include attempts that finished within this period.
        job: include only the jobs that this name selects.
        tenants: include only these tenants.
        bars: the number of time buckets in each group's ``trend``.
        limit: the maximum number of groups.
        dead_for: count only the jobs that died within this period.
        first_within: how far back to search for a group's first attempt; at least ``within``.
    """
    connection = connection or get_connection()
    job_names = None if job is None else registry.stored_names(job)
    groups = read_error_groups(
        connection,
        within=within,
        job_names=job_names,
        tenants=tenants,
        bars=bars,
        limit=limit,
        dead_for=dead_for,
        first_within=first_within,
    )
    fingerprints = [group.fingerprint for group in groups]
    counts = count_failed_jobs(
        connection, fingerprints, within=within, job_names=job_names, tenants=tenants
    )
    return [replace(group, jobs=jobs) for group, jobs in zip(groups, counts, strict=True)]


def is_muted(fingerprint: str | None, dead: int, muted: Mapping[str, int]) -> bool:
    """Return whether an error group is still muted: its dead jobs have not grown tenfold.

    ``dead`` is the group's current count of recently dead jobs. ``muted`` maps each fingerprint
    that was muted in this release to its count at that time.
    """
    # A mute may be stored under a broader fingerprint, which an older release gave this error.
    for family in fingerprint_and_older_forms(fingerprint or ""):
        if family in muted:
            return dead < escalation_threshold(muted[family])
    return False


def escalation_threshold(size: int) -> int:
    """Return the size at which a problem that was muted or alerted at ``size`` alerts again."""
    return 10 * max(size, 1)
