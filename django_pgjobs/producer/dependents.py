"""Dependencies: unblock the jobs that wait for others, when those have ended.

A hint, like all unblocking: what a process leaves undone when it dies, maintenance does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from .. import signals
from ..exceptions import DependencyNotMet
from ..store.administer import cancel_jobs
from ..store.execute import Executor, JobId, open_transaction
from ..store.gates.dependencies import (
    RESOLVE_AT_MOST,
    Descendant,
    ResolvedJob,
    begin_cancellations,
    id_of,
    lock_descendants,
    resolve_dependents,
    watch_jobs,
)
from ..store.gates.names import JOB

#: Looks at once, so that a long chain of jobs holds up nobody. Maintenance sees to the rest.
_LOOKS: Final = 10

#: Jobs behind a cancelled one that are cancelled in the same transaction.
_DESCENDANTS_AT_MOST: Final = 1_000

_ERROR_CLASS: Final = f"{DependencyNotMet.__module__}.{DependencyNotMet.__qualname__}"


def unblock_dependents(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Unblock the jobs that wait for some jobs and batches, where these have ended.

    Args:
        connection: in autocommit mode: what is written has to be committed before the next look.
        gates: ``job ID`` and ``batch ID``.

    Returns:
        The queue of each job that may run now.
    """
    queues: list[str] = []
    left = set(gates)
    for _ in range(_LOOKS):
        if not left:
            break
        sent = resolve_dependents(connection, left)
        cancelled: set[str] = set()
        if any(job.reason is not None for job in sent):
            sent, cancelled = _resolve_and_cancel(connection, left, sent)
        queues += [job.queue_name for job in sent if job.queue_name is not None]
        if len(sent) < RESOLVE_AT_MOST:
            left = set()
        awaited = {job.gate for job in sent if job.gate is not None}
        watch(connection, awaited)
        left |= cancelled | awaited
    return queues


def watch(connection: Executor, gates: Iterable[str]) -> bool:
    """Have the workers of awaited jobs look for who waits for them; return whether all will.

    The caller looks afterwards whether they have ended: else a job that ends just now could miss
    the mark, and the caller its end.
    """
    jobs = [id_of(gate) for gate in gates if gate.startswith(JOB)]
    return not (jobs and watch_jobs(connection, jobs))


def _resolve_and_cancel(
    connection: Executor, gates: set[str], found: Sequence[ResolvedJob]
) -> tuple[list[ResolvedJob], set[str]]:
    """Cancel the jobs that are not wanted any more, unless their parents are just being redriven.

    They are judged again, in the transaction that cancels them: no parent can be redriven between
    the two.

    Args:
        connection: in autocommit mode.
        gates: for which they have waited.
        found: what became of the jobs at these gates so far.

    Returns:
        The same with what became of others, and what may have waited for those cancelled.
    """
    with open_transaction(connection):
        if not begin_cancellations(connection):
            return [*found], set()
        judged = resolve_dependents(connection, gates)
        cancelled = _cancel(connection, judged)
    if cancelled:
        signals.jobs_cancelled.send_robust(None, job_ids=cancelled, reason="dependency")
    return [*found, *judged], {f"{JOB}{job_id}" for job_id in cancelled}


def _cancel(connection: Executor, judged: Sequence[ResolvedJob]) -> list[JobId]:
    reasons = {job.id: job.reason for job in judged if job.reason is not None}
    if not reasons:
        return []
    behind = lock_descendants(connection, reasons, limit=_DESCENDANTS_AT_MOST)
    reasons = _with_doomed(reasons, behind)
    cancelled = cancel_jobs(
        connection, list(reasons), reason=list(reasons.values()), error_class=_ERROR_CLASS
    )
    return [job.id for job in cancelled]


def _with_doomed(reasons: Mapping[JobId, str], behind: Iterable[Descendant]) -> dict[JobId, str]:
    """Add the jobs that wait for nothing but cancelled ones, and need one of those to succeed."""
    doomed = dict(reasons)
    for job in behind:
        missed = [parent for parent in job.needs if parent in doomed]
        if missed and all(parent in doomed for parent in job.awaits):
            doomed[job.id] = f"Not run, because job {min(missed)} did not succeed."
    return doomed
