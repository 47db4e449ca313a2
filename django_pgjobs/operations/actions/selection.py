"""Select the jobs of an operation by id or by filter, pace its batches, and retry locked rows.

An operation's statement skips the jobs whose rows another session has locked, such as a worker
that is renewing their leases. ``retry_locked`` tries those jobs again at once, and
``retry_until_unlocked`` keeps trying for a short time.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from typing import Any, Final, TypeVar

from django.db import connections
from django.db.models import QuerySet

from ...conf import get_connection
from ...exceptions import OperationError, ShardUnavailable
from ...parsing import from_numpy
from ...shards import noting_outage, selected_shards
from ...store.execute import JobId
from ...store.operations.administer import (
    AffectedJob,
    CancelledJob,
    FoundForMove,
    RescheduledJob,
    find_chosen_jobs,
)
from ..access.actors import Actor
from ..access.tenants import tenant_scope
from ..all_shards import is_id, on_all_shards
from ..filters import JobFilter, search

Id = TypeVar("Id", bound=int)
#: What a statement returns for each job that it has found.
JobResult = TypeVar("JobResult", CancelledJob, RescheduledJob, AffectedJob, FoundForMove)

#: The number of jobs per statement.
BATCH: Final = 1_000

#: The maximum number of tries to change jobs whose rows another session has locked.
_TRIES: Final = 5

#: Seconds that an operation waits for a locked job.
LOCK_TIMEOUT: Final = 1.0
#: Seconds between its tries.
_RETRY_AFTER: Final = 0.05

Part = TypeVar("Part")


def validate_job_ids(ids: Iterable[int]) -> list[JobId]:
    """Validate job ids and remove duplicates.

    Raises:
        OperationError: an id isn't a positive integer.
    """
    unique_ids = list(dict.fromkeys(map(from_numpy, ids)))
    for job_id in unique_ids:
        if not is_id(job_id):
            raise OperationError(f"A job id must be a positive integer, not {job_id!r}.")
    return [JobId(job_id) for job_id in unique_ids]


def ids_in_tenant_scope(actor: Actor, ids: list[JobId]) -> list[JobId]:
    """Return the ids of the jobs that are in the actor's tenant scope."""
    tenants = tenant_scope(actor)
    if tenants is None:
        return ids
    in_scope = set(find_chosen_jobs(get_connection(), ids, tenants=tenants).ids)
    return [job_id for job_id in ids if job_id in in_scope]


def find_batches(actor: Actor, wanted: JobFilter, *, size: int = BATCH) -> Iterator[list[JobId]]:
    """Yield the ids of the matching jobs in the actor's tenant scope, up to ``size`` per batch."""
    aliases = selected_shards()
    errors: dict[str, Exception] = {}
    for alias in aliases:
        # If one of several shards is down, process the others before raising.
        with noting_outage(alias, errors) if len(aliases) > 1 else nullcontext():
            for batch in search(connections[alias], wanted, tenants=tenant_scope(actor)):
                yield from batched(batch.ids, min(size, BATCH))
    if errors:
        raise ShardUnavailable(errors)


@on_all_shards
def count_matching(actor: Actor, wanted: JobFilter) -> int:
    """Return the number of jobs in the actor's tenant scope that match a filter."""
    batches = search(get_connection(), wanted, tenants=tenant_scope(actor))
    return sum(len(batch.ids) for batch in batches)


def batched(ids: list[Id], size: int) -> Iterator[list[Id]]:
    """Yield ``ids`` in batches of at most ``size``."""
    for start in range(0, len(ids), size):
        yield ids[start : start + size]


def retry_locked(
    ids: Sequence[JobId], change: Callable[[list[JobId]], Sequence[JobResult]]
) -> dict[JobId, JobResult]:
    """Apply a change to jobs, and retry it for those whose rows another session has locked.

    Args:
        change: skips locked rows, and returns a result for each of the others.

    Returns:
        The results by job id. Jobs that don't exist or were locked on every try are missing.
    """
    results: dict[JobId, JobResult] = {}
    for _ in range(_TRIES):
        missing = [job_id for job_id in ids if job_id not in results]
        changed = change(missing) if missing else []
        results |= {job.id: job for job in changed}
        if not changed:
            break
    return results


def retry_until_unlocked(
    ids: Sequence[JobId],
    change: Callable[[list[JobId]], Sequence[JobResult]],
    find_timeouts: Callable[[list[JobId]], Mapping[JobId, float]],
) -> dict[JobId, JobResult]:
    """Like ``retry_locked``, but wait for a brief lock, such as a claim's or a heartbeat's.

    This polls, because the caller's transaction may hold row locks and must not wait for more.

    Args:
        find_timeouts: takes the jobs that have no result yet. It returns those worth waiting for,
            each with the seconds to wait, and leaves out any that the change doesn't apply to,
            such as a finished job.
    """
    results = retry_locked(ids, change)
    started = time.monotonic()
    while missed := [job_id for job_id in ids if job_id not in results]:
        timeouts = find_timeouts(missed)
        results |= retry_locked(list(timeouts), change)
        waited = time.monotonic() - started
        is_done = all(job_id in results for job_id in timeouts)
        if is_done or waited > max(timeouts.values()):
            break
        time.sleep(_RETRY_AFTER)
    return results


def lock_timeouts(jobs: QuerySet[Any]) -> dict[JobId, float]:
    """Return the usual timeout of ``retry_until_unlocked`` for each of the jobs."""
    return dict.fromkeys(jobs.values_list("pk", flat=True), LOCK_TIMEOUT)


def throttled(
    parts: Iterable[Part],
    rate: float | None,
    *,
    size: Callable[[Part], int],
    clock: Callable[[], float] = time.monotonic,
    wait: Callable[[float], None] = time.sleep,
) -> Iterator[Part]:
    """Yield ``parts``, sleeping between them to stay under ``rate`` items per second.

    Args:
        parts: produced lazily, one at a time.
        rate: None for no limit.
        size: returns the number of items in a part.
    """
    started = clock()
    count = 0
    for part in parts:
        yield part
        count += size(part)
        if rate:
            seconds_ahead = count / rate - (clock() - started)
            if seconds_ahead > 0:
                wait(seconds_ahead)
