"""Why a queue that has workers is late: who fills their slots, or which cap keeps them free.

A queue is late if its oldest pending job has waited for longer than the target wait time. A
``SlotHolder`` counts the jobs with one name, tenant and queue that occupy slots of its workers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final

from ...store.execute import Executor
from ...store.monitoring.jobs import TenantCap, list_caps
from ...store.monitoring.occupancy import SlotHolder, count_late_emails, list_slot_holders
from ...store.monitoring.queues import QueueState, QueueWait, read_waits
from ...store.monitoring.stuck import LongRun
from ...utils.translation import gettext as _
from ..wait_reasons import Obstacle, explain_cap
from .lateness import ROWS_AT_MOST
from .problems import COUNT_AT_MOST, tenant_label
from .remedies import Action, Remedy, remedy

#: One check examines this many late queues. The others get general advice.
_QUEUES_AT_MOST: Final = 10

#: Emails normally start ahead of a backlog, so mention those that have waited this long, even if
#: that is within the queue's target.
_MAIL_LATE_AFTER: Final = timedelta(seconds=30)


@dataclass(frozen=True, slots=True)
class Occupancy:
    """What keeps the pending jobs of a late queue from starting.

    Attributes:
        holders: the jobs in its workers' slots, the largest group first.
        cap: the cap of the tenant that has waited longest, if only tenants at their caps are late.
        holder_caps: the caps of the holders' tenants.
        reached_caps: by tenant, the caps that keep pending jobs from starting.
        late_emails: how many emails are held up.
    """

    holders: Sequence[SlotHolder] = ()
    cap: TenantCap | None = None
    holder_caps: Sequence[TenantCap] = ()
    reached_caps: Mapping[int, TenantCap] = field(default_factory=dict)
    late_emails: int = 0


def read_occupancy(
    connection: Executor, queues: Sequence[QueueState], unresponsive_after: timedelta
) -> dict[str, Occupancy]:
    """Examine the late queues, and return the results by name. Other queues cost no statement."""
    served = [queue for queue in queues if queue.workers and not queue.is_paused]
    late = [queue for queue in served if (queue.oldest_pending_age or timedelta(0)) > queue.target]
    return {
        queue.queue_name: _read_queue_occupancy(connection, queue, unresponsive_after)
        for queue in late[:_QUEUES_AT_MOST]
    }


def _read_queue_occupancy(
    connection: Executor, queue: QueueState, unresponsive_after: timedelta
) -> Occupancy:
    """Read which jobs fill a late queue's slots, and which caps hold its jobs back."""
    holders = _read_holders(connection, queue, unresponsive_after)
    holder_caps = list_caps(connection, {holder.tenant_id for holder in holders})
    caps = list_caps(connection, sorted({0, *queue.tenants})[:ROWS_AT_MOST])
    limiting_caps = {cap.tenant_id: cap for cap in caps if _is_holding_jobs_back(cap, queue)}
    after = min(queue.target, _MAIL_LATE_AFTER)
    emails = count_late_emails(connection, queue.queue_name, after=after, limit=COUNT_AT_MOST)
    return Occupancy(
        holders=holders,
        cap=_find_cap_if_only_cause(connection, queue, limiting_caps),
        holder_caps=holder_caps,
        reached_caps=limiting_caps,
        late_emails=emails,
    )


def _read_holders(
    connection: Executor, queue: QueueState, unresponsive_after: timedelta
) -> list[SlotHolder]:
    """Return the jobs that occupy the slots that this queue could use."""
    holders = list_slot_holders(
        connection, queue.queue_name, unresponsive_after=unresponsive_after, limit=COUNT_AT_MOST
    )
    queue_holders = [holder for holder in holders if holder.queue_name == queue.queue_name]
    # If the workers have more jobs than this queue has slots, the jobs of other queues may be in
    # pools that it doesn't use. Then count only its own.
    has_other_pools = sum(holder.jobs for holder in holders) > queue.slots
    return queue_holders if queue_holders and has_other_pools else holders


def _find_cap_if_only_cause(
    connection: Executor, queue: QueueState, limiting_caps: Mapping[int, TenantCap]
) -> TenantCap | None:
    """Return the cap of the tenant that has waited longest, if only capped tenants are late."""
    if not limiting_caps:
        return None
    other_tenants = {0, *queue.tenants} - limiting_caps.keys()
    if _read_wait_if_late(connection, queue, other_tenants):
        return None
    wait = _read_wait_if_late(connection, queue, set(limiting_caps))
    return limiting_caps[wait.first_tenant] if wait else None


def _is_holding_jobs_back(cap: TenantCap, queue: QueueState) -> bool:
    """Return whether a higher cap would let more of its tenant's jobs start."""
    if cap.cap >= queue.slots:
        return False
    # At any instant, some of a tenant's slots are between two jobs. So if most of the workers'
    # slots are free (the queue isn't busy), running half of the cap counts as reaching it.
    return cap.running >= cap.cap or (not queue.is_busy and 2 * cap.running >= cap.cap)


def _read_wait_if_late(
    connection: Executor, queue: QueueState, tenants: set[int]
) -> QueueWait | None:
    """Return the wait of these tenants' pending jobs if it exceeds the queue's target."""
    waits = read_waits(connection, walked=COUNT_AT_MOST, queue=queue.queue_name, tenants=tenants)
    return next((wait for wait in waits if wait.age > queue.target), None)


def explain_wait(queue: QueueState, occupancy: Occupancy) -> Iterator[str | Remedy]:
    """Yield the sentences that say why a queue is late, and what to do."""
    if occupancy.cap:
        yield from _explain_cap(occupancy.cap)
    elif queue.is_busy:
        yield from _explain_holders(queue, occupancy.holders, occupancy.holder_caps)
        if occupancy.late_emails:
            yield remedy(
                _("To keep a slot free for mail, limit long jobs: `@job(concurrency=…)`.")
            )
        yield from _explain_slots(queue)
        yield remedy(_("If this wait is expected, raise the queue's target."))
    else:
        yield _("Workers have free slots.")
        yield remedy(_("Check for a tenant at its concurrency cap or a hung worker."))


def _explain_slots(queue: QueueState) -> Iterator[str | Remedy]:
    yield _("Worker slots are busy (%(slots)s in total).") % {"slots": queue.slots}
    # ``shrunk_for`` is the memory limit, in bytes, that made a worker lower its concurrency.
    if queue.shrunk_for is None:
        yield remedy(_("Start more workers."))
        return
    text = _(
        "A worker has fewer slots than usual, because it has only %(megabytes)d MB of memory."
    )
    yield text % {"megabytes": queue.shrunk_for // 2**20}
    # Don't suggest another worker, which would share that memory and invite the OOM killer. Don't
    # suggest setting the concurrency either, because mail would lose its spare thread.
    yield remedy(
        _("Give it more memory, or turn off `FOLLOW_MEMORY_LIMIT` if its jobs need little.")
    )


def _explain_cap(cap: TenantCap) -> Iterator[str | Remedy]:
    reason = explain_cap(cap)
    if reason.obstacle is Obstacle.TENANT_MOVE:
        # The move's own problem has the remedy.
        yield reason.text
    elif cap.running > cap.cap:
        text = _(
            "Tenant %(tenant)s is above its concurrency cap of %(most)d, which takes effect as "
            "its running jobs finish."
        )
        yield remedy(text, tenant=tenant_label(cap.tenant_id), most=cap.cap)
    else:
        yield reason.text
        yield _("Only tenants at their caps are late.")
        yield reason.remedy
        yield remedy(_("If this wait is expected, raise the queue's target."))


def _explain_holders(
    queue: QueueState, holders: Sequence[SlotHolder], caps: Sequence[TenantCap]
) -> Iterator[str | Remedy]:
    """Name the tenant, or else the job name, that has more than half of the running jobs."""
    by_tenant: Counter[int] = Counter()
    by_name: Counter[str] = Counter()
    for holder in holders:
        by_tenant[holder.tenant_id] += holder.jobs
        by_name[holder.job_name] += holder.jobs
    total = by_name.total()
    if tenant := next((key for key, jobs in by_tenant.items() if 2 * jobs > total), 0):
        name = next(holder.job_name for holder in holders if holder.tenant_id == tenant)
        yield from _explain_tenant(queue, tenant, name, caps, jobs=by_tenant[tenant], total=total)
    elif name := next((key for key, jobs in by_name.items() if 2 * jobs > total), ""):
        text = _("%(name)s accounts for %(jobs)d of %(total)d running jobs.")
        yield text % {"name": name, "jobs": by_name[name], "total": total}


def explain_long_runs(
    queue: QueueState, runs: Sequence[LongRun], caps: Sequence[TenantCap]
) -> Iterator[str | Remedy]:
    """Name the tenant whose long jobs fill most of a queue's slots while jobs are waiting."""
    queue_runs = [run for run in runs if run.queue_name == queue.queue_name]
    tenant, jobs = Counter(run.tenant_id for run in queue_runs).most_common(1)[0]
    if tenant and 2 * jobs > queue.slots and queue.oldest_pending_age is not None:
        total = max(jobs, queue.running)
        yield from _explain_tenant(
            queue, tenant, queue_runs[0].job_name, caps, jobs=jobs, total=total
        )


def _explain_tenant(
    queue: QueueState,
    tenant: int,
    job_name: str,
    caps: Sequence[TenantCap],
    *,
    jobs: int,
    total: int,
) -> Iterator[str | Remedy]:
    """Name a tenant that has ``jobs`` of the ``total`` running jobs, and advise on its cap."""
    text = _("Tenant %(tenant)s has %(jobs)d of %(total)d running jobs, mostly %(name)s.")
    label = tenant_label(tenant)
    yield text % {"tenant": label, "jobs": jobs, "total": total, "name": job_name}
    half = max(1, queue.slots // 2)
    cap = next((cap for cap in caps if cap.tenant_id == tenant), None)
    if cap and cap.running > cap.cap and cap.cap < queue.slots:
        yield from _explain_cap(cap)
    elif jobs > half:
        yield from _advice_on_noisy_tenant(tenant, label, half)


def _advice_on_noisy_tenant(tenant: int, label: str, most: int) -> Iterator[Remedy]:
    text = _(
        "To keep slots free for others, cap tenant %(tenant)s: set its “Max concurrent jobs” to "
        "%(most)d in the admin."
    )
    cap = remedy(text, tenant=label, most=most)
    yield cap.applied_by(Action.CAP_TENANT, tenant=tenant, max_concurrent_jobs=most)
    text = _(
        "To limit only that job, and for every tenant, declare it with "
        "`limits=Limit(NAME, concurrency=%(most)d, per_tenant=True)`, and add NAME to "
        '`PGJOBS["SLOW_LIMITS"]`.'
    )
    yield remedy(text, most=most)
