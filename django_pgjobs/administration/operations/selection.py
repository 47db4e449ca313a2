"""Selection of the jobs of an operation: by ids or by a filter, in batches, around locked rows."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext
from typing import Any, Final, TypeVar, overload

from django.db import connections

from ...conf import get_settings
from ...exceptions import OperationError, ShardUnavailable
from ...shards import noting_outage, shards_in_reach
from ...store.administer import (
    CancelledJob,
    PrioritizedJob,
    PurgedJob,
    RescheduledJob,
    find_chosen_jobs,
)
from ...store.execute import JobId
from ..all_shards import is_id, on_all_shards
from ..filters import JobFilter, search
from ..tenants import tenants_of

Id = TypeVar("Id", bound=int)
Answer = TypeVar("Answer", CancelledJob, RescheduledJob, PrioritizedJob, PurgedJob)

#: Jobs of one statement.
BATCH: Final = 1_000

#: Most tries to change jobs whose rows another session locks.
_TRIES: Final = 5


def wanted_ids(ids: Iterable[int]) -> list[JobId]:
    """Return each id once.

    Raises:
        OperationError: one is not a positive number.
    """
    wanted = list(dict.fromkeys(ids))
    for job_id in wanted:
        if not is_id(job_id):
            raise OperationError(f"The id of a job is a whole number above zero, not {job_id!r}.")
    return [JobId(job_id) for job_id in wanted]


def within_reach(actor: Any, ids: list[JobId]) -> list[JobId]:
    """Return the ids of jobs of the tenants that ``actor`` is limited to; all for no limit.

    The answer stays true: a job keeps its tenant.
    """
    tenants = tenants_of(actor)
    if tenants is None:
        return ids
    found = set(find_chosen_jobs(connection(), ids, tenants=tenants).ids)
    return [job_id for job_id in ids if job_id in found]


def find_batches(actor: Any, wanted: JobFilter, *, size: int = BATCH) -> Iterator[list[JobId]]:
    """Yield the ids of the jobs that match, at most ``size`` at once, and none out of reach."""
    aliases, errors = shards_in_reach(), dict[str, Exception]()
    for alias in aliases:
        # The others first, where one of several does not answer.
        with noting_outage(alias, errors) if len(aliases) > 1 else nullcontext():
            for found in search(connections[alias], wanted, tenants=tenants_of(actor)):
                yield from batched(found.ids, min(size, BATCH))
    if errors:
        raise ShardUnavailable(errors)


@overload
def count_matching(actor: Any, wanted: JobFilter) -> int: ...


@overload
def count_matching(wanted: JobFilter) -> int: ...


@on_all_shards  # type: ignore[misc]
def count_matching(actor: Any = None, wanted: JobFilter | None = None) -> int:
    """Return the number of jobs that match now, among those of the actor's tenants.

    Without an actor, as in ``count_matching(wanted)``, the jobs of all tenants count.
    """
    if wanted is None:
        actor, wanted = None, actor
    found = search(connection(), wanted, tenants=tenants_of(actor))
    return sum(len(batch.ids) for batch in found)


def batched(ids: list[Id], size: int) -> Iterator[list[Id]]:
    """Yield ``ids`` in batches of at most ``size``."""
    for start in range(0, len(ids), size):
        yield ids[start : start + size]


def retry_locked(
    ids: Sequence[JobId], change: Callable[[list[JobId]], Sequence[Answer]]
) -> dict[JobId, Answer]:
    """Retry a change of jobs for those whose rows another session has locked.

    Args:
        ids: of the jobs.
        change: skips locked rows, and returns an answer for each of the others.

    Returns:
        The answers by id. Missing are jobs that do not exist, or were locked at every try.
    """
    answers: dict[JobId, Answer] = {}
    for _ in range(_TRIES):
        missing = [job_id for job_id in ids if job_id not in answers]
        found = change(missing) if missing else []
        answers |= {job.id: job for job in found}
        if not found:
            break
    return answers


def connection() -> Any:
    """Return Django's connection to the tables of jobs."""
    return connections[get_settings().database]
