"""Dependencies: unblock the jobs that wait for others, when those have ended.

A hint, like all unblocking: what a process leaves undone when it dies, maintenance does, which
looks at every line once a second.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Final

from django.db import connections, transaction

from .. import signals
from ..conf import get_settings
from ..exceptions import DependencyNotMet
from ..store.administer import cancel_jobs
from ..store.dependencies import (
    RESOLVE_AT_MOST,
    ResolvedJob,
    begin_cancellations,
    id_of,
    resolve_dependents,
    watch_jobs,
)
from ..store.execute import Executor, JobId, open_transaction
from ..store.gate_names import JOB
from .rights import may_unblock_jobs
from .waking import wake_queues

#: Looks at once, so that a long chain of jobs holds up nobody. Maintenance sees to the rest.
_LOOKS: Final = 10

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
        left |= cancelled
        left |= watch(connection, {job.gate for job in sent if job.gate is not None})
    return queues


def watch(connection: Executor, gates: set[str]) -> set[str]:
    """Have the workers of awaited jobs look for who waits for them; return ``gates``.

    The caller looks afterwards whether they have ended: else a job that ends just now could miss
    the mark, and the caller its end.
    """
    jobs = [id_of(gate) for gate in gates if gate.startswith(JOB)]
    if jobs:
        watch_jobs(connection, jobs)
    return gates


def unblock_after_commit(gates: Iterable[str]) -> None:
    """Look at the parents of new jobs when the open transaction has committed."""
    alias = get_settings().database
    wanted = set(gates)
    # No partial(): Django logs the error of a robust hook by its name, and fails without one.
    transaction.on_commit(lambda: _unblock(alias, wanted), using=alias, robust=True)


def _unblock(alias: str, gates: set[str]) -> None:
    connection: Any = connections[alias]
    # In a transaction, the locks would stay until the caller's next commit.
    if not connection.get_autocommit() or not may_unblock_jobs(connection):
        return
    watch(connection, gates)
    wake_queues(connection, Counter(unblock_dependents(connection, gates)))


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
    reasons: dict[str, list[JobId]] = defaultdict(list)
    for job in judged:
        if job.reason is not None:
            reasons[job.reason].append(job.id)
    return [
        job.id
        for reason, ids in reasons.items()
        for job in cancel_jobs(connection, ids, reason=reason, error_class=_ERROR_CLASS)
    ]
