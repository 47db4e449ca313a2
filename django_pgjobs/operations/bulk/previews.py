"""Preview a bulk action: how many jobs it would affect, and how many it would skip."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic
from typing import Any, Final, Self

from ...conf import get_connection
from ...shards import ask_each
from ...store.execute import JobId
from ...store.monitoring.server import read_with_timeout
from ...store.operations.administer import count_unfinished_jobs
from ..access.actors import Actor
from ..access.tenants import tenant_scope
from ..actions.forecasts import RUNNING, names_with_hooks
from ..actions.selection import BATCH, batched
from ..filters import (
    ChosenJobs,
    JobFilter,
    UnfinishedFilter,
    UnsuccessfulFilter,
    filter_parameters,
    search,
)
from .kinds import KINDS

#: Counting stops at this many jobs, or after this many seconds.
COUNT_AT_MOST: Final = 100_000
_SECONDS: Final = 1.0

#: The timeout for trying to count unfinished jobs in a single statement.
_AT_ONCE: Final = "1s"

_SAMPLES: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Preview:
    """A summary of the jobs that currently match a filter.

    Attributes:
        count: the number of jobs found.
        is_complete: False if counting stopped early, so there may be more.
        tenants: the number of distinct tenants that they belong to.
        exceptions: for a redrive, how many of the jobs it would skip. For any other action, how
            many are running.
        samples: the ids of the newest jobs found.
        skipped: how many of the jobs the action would skip, by a sentence that says why.
        notes: likewise, the jobs with side effects, such as hooks or dependents that come back.
        is_checked: False if there was no time to check every job, so it may skip more.
    """

    count: int
    is_complete: bool
    tenants: int
    exceptions: int
    samples: list[JobId]
    skipped: Counter[str] = field(default_factory=Counter)
    notes: Counter[str] = field(default_factory=Counter)
    is_checked: bool = True

    @property
    def affected(self) -> int:
        """The number of jobs found that the action would not skip."""
        return max(0, self.count - self.skipped.total())

    @classmethod
    def sum(cls, parts: Collection[Self]) -> Self:
        """Combine the previews of several shards."""
        return cls(
            count=sum(part.count for part in parts),
            is_complete=all(part.is_complete for part in parts),
            tenants=sum(part.tenants for part in parts),
            exceptions=sum(part.exceptions for part in parts),
            samples=[job_id for part in parts for job_id in part.samples],
            skipped=sum((part.skipped for part in parts), Counter()),
            notes=sum((part.notes for part in parts), Counter()),
            is_checked=all(part.is_checked for part in parts),
        )


def default_action(wanted: JobFilter) -> str:
    """Return the action to preview if the caller names none."""
    return "redrive" if isinstance(wanted, UnsuccessfulFilter) else "cancel"


def preview(actor: Actor, wanted: JobFilter, action: str = "", **options: Any) -> Preview:
    """Count the matching jobs in the actor's tenant scope, and those that an action would skip."""
    action = action or default_action(wanted)
    return Preview.sum(ask_each(lambda: preview_shard(actor, wanted, action, options)).values())


def preview_shard(
    actor: Actor, wanted: JobFilter, action: str, options: dict[str, Any]
) -> Preview:
    """Like ``preview``, for the current shard."""
    summary = count_jobs(actor, wanted)
    if not summary.count:
        return summary
    is_filter_without_options = not options and not isinstance(wanted, ChosenJobs)
    if _depends_only_on_status(action) and is_filter_without_options:
        # The count already says how many jobs are running, so don't read the jobs again.
        running = summary.exceptions
        # A running job can be cancelled, but not purged or moved.
        if running and action != "cancel":
            return replace(summary, skipped=Counter({RUNNING: running}))
        return summary
    return _add_dry_run(summary, actor, wanted, action, options)


def _depends_only_on_status(action: str) -> bool:
    """Return whether a job's status is enough to preview this action, if it has no options."""
    if action == "cancel":
        # A cancellation needs a dry run only to warn of the on_failure jobs that it would enqueue.
        return not names_with_hooks()
    return action in {"purge", "move"}


def _add_dry_run(
    summary: Preview, actor: Actor, wanted: JobFilter, action: str, options: dict[str, Any]
) -> Preview:
    """Add the skipped jobs and the notes to a count, as far as a dry run gets in the time."""
    deadline = monotonic() + _SECONDS
    checked = 0

    def batches() -> Iterator[list[JobId]]:
        """Yield the matching ids in batches, until all are checked or the time is up."""
        nonlocal checked
        for found in search(get_connection(), wanted, tenants=tenant_scope(actor)):
            # An empty batch is yielded too, so that the deadline is checked.
            for ids in list(batched(found.ids, BATCH)) or [[]]:
                yield ids
                checked += len(ids)
                if checked >= summary.count or monotonic() > deadline:
                    return
        checked = summary.count

    nonempty_batches = (ids for ids in batches() if ids)
    skips, warnings = KINDS[action].forecast(nonempty_batches, **options)
    skipped = Counter(sentence for _job_id, sentence in skips)
    notes = Counter(sentence for _job_id, sentence in warnings)
    summary = replace(summary, skipped=skipped, notes=notes, is_checked=checked >= summary.count)
    return replace(summary, exceptions=skipped.total()) if action == "redrive" else summary


def count_jobs(actor: Actor, wanted: JobFilter) -> Preview:
    """Count the matching jobs on the current shard, without checking which would be skipped."""
    if not isinstance(wanted, UnfinishedFilter) or wanted.wait:
        return _count_in_batches(actor, wanted)
    values = filter_parameters(wanted, tenant_scope(actor))
    count_at_once = partial(
        count_unfinished_jobs, get_connection(), limit=COUNT_AT_MOST, samples=_SAMPLES, **values
    )
    counts = read_with_timeout(get_connection(), count_at_once, timeout=_AT_ONCE, may_scan=True)
    if counts is None:
        return _count_in_batches(actor, wanted)
    return Preview(
        count=counts.jobs,
        is_complete=counts.jobs < COUNT_AT_MOST,
        tenants=counts.tenants,
        exceptions=counts.running,
        samples=sorted(counts.samples),
    )


def _count_in_batches(actor: Actor, wanted: JobFilter) -> Preview:
    """Count batch by batch, like the action itself, so that stopping early still gives a count."""
    count = 0
    running = 0
    tenants: set[int] = set()
    samples: list[JobId] = []
    is_complete = True
    started = monotonic()
    for batch in search(get_connection(), wanted, tenants=tenant_scope(actor)):
        # Don't time out before the first match: the preview would say that no job matches.
        if count >= COUNT_AT_MOST or (count and monotonic() - started > _SECONDS):
            is_complete = False
            break
        count += len(batch.ids)
        running += batch.running
        tenants.update(batch.tenants)
        samples = [*samples, *batch.ids[-_SAMPLES:]][-_SAMPLES:]
    return Preview(
        count=count,
        is_complete=is_complete,
        tenants=len(tenants - {0}),
        exceptions=running,
        samples=samples,
    )
