"""Workers that keep crashing. One crash needs no operator, because its jobs are retried.

If jobs run out of memory only when they run together, each succeeds on a retry. So no other check
reports them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final

from ...conf import PgJobsSettings
from ...exceptions import LeaseLost
from ...states import KILLED_WHILE_STOPPING
from ...store.execute import Executor
from ...store.monitoring.stuck import Failures
from ...store.monitoring.workers import CrashedWorker, UnresponsiveWorker, list_crashed_workers
from ...utils.translation import gettext as _
from ..database.findings import format_number
from ..errors import is_muted
from .problems import COUNT_AT_MOST, Kind, Problem, build_problem
from .remedies import Remedy, remedy
from .site_problems import join_first_names

#: How long a crash is reported.
_CRASHED_WITHIN: Final = timedelta(hours=1)

#: A poison pill crashes two workers before it runs alone. From this many crashes on, the alert is
#: sent at once, because the process that would send it may be the next to crash.
_URGENT_FROM: Final = 3

_LEASE_LOST: Final = f"{LeaseLost.__module__}.{LeaseLost.__qualname__}"


def read_repeated_crashes(
    connection: Executor,
    settings: PgJobsSettings,
    *,
    now: datetime,
    failures: Sequence[Failures],
    unresponsive: Sequence[UnresponsiveWorker],
    muted: Mapping[str, int],
) -> list[CrashedWorker]:
    """Return the workers that crashed recently, or none if they all went down together."""
    losses = [failure for failure in failures if _is_crash(failure)]
    recent = {loss.fingerprint for loss in losses if loss.last_age < _CRASHED_WITHIN}
    if not recent and not unresponsive:
        return []
    # These are failed attempts, so there is no count of dead jobs that could end a mute.
    muted_names = {
        loss.job_name for loss in losses if is_muted(loss.fingerprint, dead=0, muted=muted)
    }
    workers = list_crashed_workers(
        connection,
        fingerprints=recent,
        muted_names=muted_names,
        since=now - _CRASHED_WITHIN,
        unresponsive_after=settings.unresponsive_after,
        most=COUNT_AT_MOST,
    )
    return workers if _is_repeated(workers, settings.lease_duration) else []


def _is_crash(failures: Failures) -> bool:
    """Return whether these attempts lost their lease, other than during a worker's shutdown."""
    was_stopping = failures.fingerprint.startswith(KILLED_WHILE_STOPPING)
    return failures.error_class == _LEASE_LOST and not was_stopping


def _is_repeated(workers: Sequence[CrashedWorker], lease: timedelta) -> bool:
    """Return whether one worker crashed after another. Losing a whole host is one crash."""
    # The leases of workers that die together expire within a heartbeat of each other.
    recoveries = [worker.recovered_at for worker in workers if worker.recovered_at]
    if recoveries and max(recoveries) - min(recoveries) >= lease:
        return True
    # In a fast crash loop, the crashes are closer together, and maintenance may never get to
    # recover the jobs. So also check whether one worker started after another was last seen.
    starts = [worker.started_at for worker in workers if worker.started_at]
    last_seen = [worker.seen_at for worker in workers if worker.seen_at]
    return bool(starts) and max(starts) > min(last_seen)


def problems_of_crashes(workers: Sequence[CrashedWorker], lease: timedelta) -> Iterator[Problem]:
    """Yield one problem for the result of ``read_repeated_crashes``, unless that is empty."""
    if not workers:
        return
    counts = Counter(name for worker in workers for name in worker.job_names)
    names = join_first_names(name for name, _count in counts.most_common())
    is_urgent = len(workers) >= _URGENT_FROM
    yield build_problem(
        _("Workers keep crashing with jobs in flight: %(names)s.") % {"names": names},
        _("Workers lost in the last hour: %(count)s.") % {"count": format_number(len(workers))},
        *_explain(workers),
        kind=Kind.CRASHING_WORKERS,
        tenants=[tenant for worker in workers for tenant in worker.tenants],
        age=max(worker.age for worker in workers),
        size=len(workers),
        is_urgent=is_urgent,
        # Unless it is urgent, wait. Each job that was in flight now runs alone, and if one is a
        # poison pill, the alert about its death says more.
        grace=timedelta(0) if is_urgent else 2 * lease,
    )


def _explain(workers: Sequence[CrashedWorker]) -> tuple[str, Remedy]:
    """Return the likely cause of the crashes, and its remedy."""
    if all(worker.jobs == 1 for worker in workers):
        cause = _(
            "Each had only one job in flight, so that job probably needs more memory than the "
            "worker may use, or crashes it."
        )
        return cause, remedy(_("Fix the job, or give the worker more memory."))
    cause = _(
        "The usual cause is that the jobs together need more memory than the worker may use."
    )
    # Don't advise a lower concurrency for the whole worker. That would delay its other jobs too,
    # such as mail.
    advice = _(
        "Run fewer of them at once, with `@job(concurrency=…)`, or give the worker more memory."
    )
    return cause, remedy(advice)
