"""Preview of a bulk act: how many jobs it would reach, and which it would leave alone."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any, Final, Self

from ...store.administer import count_unfinished_jobs
from ...store.execute import JobId
from ...store.monitoring.transactions import read_in_time
from ..filters import JobFilter, UnfinishedFilter, parameters_of, search
from ..operations.selection import connection
from ..tenants import tenants_of

#: Jobs are counted no further, and no longer than so many seconds.
COUNT_AT_MOST: Final = 100_000
_SECONDS: Final = 1.0

#: Timeout of the try to count unfinished jobs in one statement.
_AT_ONCE: Final = "1s"

_SAMPLES: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Preview:
    """The jobs that match a filter now.

    Attributes:
        count: how many were found.
        is_complete: False if there may be more.
        tenants: how many different ones they belong to.
        exceptions: unfinished jobs that run, or finished ones whose idempotency key an unfinished
            job holds.
        samples: ids of the newest that were found.
    """

    count: int
    is_complete: bool
    tenants: int
    exceptions: int
    samples: list[JobId]

    @classmethod
    def sum(cls, parts: Collection[Self]) -> Self:
        """Return the preview of several shards together."""
        return cls(
            count=sum(part.count for part in parts),
            is_complete=all(part.is_complete for part in parts),
            tenants=sum(part.tenants for part in parts),
            exceptions=sum(part.exceptions for part in parts),
            samples=[job_id for part in parts for job_id in part.samples],
        )


def preview(actor: Any, wanted: JobFilter) -> Preview:
    """Count the jobs that an operation of ``actor`` would reach.

    Args:
        actor: a user, who may be limited to some tenants, or None.
        wanted: selects the jobs.
    """
    if not isinstance(wanted, UnfinishedFilter):
        return _walk(actor, wanted)
    values = parameters_of(wanted, tenants_of(actor))
    count = partial(
        count_unfinished_jobs, connection(), limit=COUNT_AT_MOST, samples=_SAMPLES, **values
    )
    found = read_in_time(connection(), count, timeout=_AT_ONCE, may_scan=True)
    if found is None:
        return _walk(actor, wanted)
    return Preview(
        count=found.jobs,
        is_complete=found.jobs < COUNT_AT_MOST,
        tenants=found.tenants,
        exceptions=found.running,
        samples=sorted(found.samples),
    )


def _walk(actor: Any, wanted: JobFilter) -> Preview:
    """Count batch by batch, as the act finds them: that has a result whenever it is stopped."""
    count, exceptions = 0, 0
    tenants: set[int] = set()
    samples: list[JobId] = []
    is_complete = True
    began = monotonic()
    for found in search(connection(), wanted, tenants=tenants_of(actor)):
        # Not before the first is found: that would say that no job matches.
        if count >= COUNT_AT_MOST or (count and monotonic() - began > _SECONDS):
            is_complete = False
            break
        count += len(found.ids)
        exceptions += found.exceptions
        tenants.update(found.tenants)
        samples = [*samples, *found.ids[-_SAMPLES:]][-_SAMPLES:]
    return Preview(
        count=count,
        is_complete=is_complete,
        tenants=len(tenants),
        exceptions=exceptions,
        samples=samples,
    )
