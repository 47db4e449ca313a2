"""Offboard a tenant: pause it, delete its schedules, cancel its jobs, and delete its settings.

The order matters. While the tenant is paused, nothing that a cancellation or a last running job
enqueues can start, so the next pass cancels it. Deleting the settings ends the pause.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import count
from time import monotonic, sleep
from typing import Final, NamedTuple

from django.db import connections, transaction
from django.db.models import Exists, OuterRef

from ...conf import get_connection, get_shards
from ...exceptions import OperationError
from ...models import ActiveJob, AuditEntry, CompletedJob, CronSchedule, Quota, TenantConfig
from ...models.internal import JobDependency
from ...parsing.tenants import Tenant
from ...shards import ask_each, on_shard
from ...states import SETTLE
from ...store.execute import JobId
from ...store.operations.redrives import mark_offboarded
from ...utils.terminal import note_progress
from ..access.actors import Actor, require
from ..access.visibility import require_all_rows
from ..all_shards import read_all_shards
from ..privacy.paging import page_keys
from ..tenant_inputs import resolve_tenant
from .cancellations import CANCEL_JOB, cancel
from .limit_keys import overrides_of_tenant
from .limits import CHANGE_LIMIT
from .reasons import check_reason
from .schedules import DELETE_SCHEDULE, delete_schedule
from .selection import BATCH, batched
from .tenant_caps import ADD_TENANT, CHANGE_TENANT, lock_settings, pause_tenant, record_for_tenant
from .tenant_erasure import has_data, refuse_own_tenant

OFFBOARD_PERMISSIONS: Final = (
    CHANGE_TENANT,
    ADD_TENANT,
    CANCEL_JOB,
    DELETE_SCHEDULE,
    "django_pgjobs.delete_tenantconfig",
    "django_pgjobs.delete_quota",
)

#: The default time to wait for running jobs.
TIMEOUT: Final = timedelta(minutes=1)

#: Seconds between passes while it waits.
_RETRY_AFTER: Final = 0.5

_ACTION: Final = "offboard tenant"


class _Job(NamedTuple):
    is_stopping: bool
    is_hook: bool


@dataclass(frozen=True, slots=True)
class Offboarding:
    """The result of offboarding a tenant.

    Attributes:
        schedules: the names of the deleted schedules.
        cancelled: the ids of the cancelled jobs, without the hooks that their ends enqueued.
        remaining: the ids of the jobs that hadn't ended by the timeout. If there are any, the
            tenant is still paused and has its settings. Offboard it again later.
    """

    schedules: list[str]
    cancelled: list[JobId]
    remaining: list[JobId]


def offboard_tenant(
    actor: Actor,
    tenant: Tenant,
    *,
    timeout: timedelta = TIMEOUT,
    run_hooks: bool = False,
    dry_run: bool = False,
    reason: str = "",
) -> Offboarding:
    """Offboard a tenant on all shards. Safe to repeat.

    Raises:
        PermissionRequired: the actor lacks one of ``OFFBOARD_PERMISSIONS``.
        OperationError: the tenant is 0, is that of the calling job, has a schedule in code, is
            being moved to another shard, or has nothing stored.
    """
    for permission in OFFBOARD_PERMISSIONS:
        require(actor, permission)
    check_reason(reason)
    with on_shard(None):
        tenant_id = int(resolve_tenant(actor, tenant))
        _refuse_unsuitable(actor, tenant_id)
        if dry_run:
            jobs = _find_jobs(tenant_id, run_hooks=run_hooks)
            return Offboarding(_find_schedules(tenant_id), sorted(jobs), [])
        pause_tenant(actor, tenant_id, reason=reason)
        result = _empty(actor, tenant_id, timeout, run_hooks=run_hooks, reason=reason)
        if not result.remaining:
            ask_each(lambda: _mark_history(tenant_id))
            ask_each(lambda: _delete_settings(actor, tenant_id, reason))
    return result


def _refuse_unsuitable(actor: Actor, tenant_id: int) -> None:
    if tenant_id == 0:
        raise OperationError("Tenant 0 stands for all jobs without a tenant. Name a real one.")
    refuse_own_tenant(tenant_id)

    def check_shard() -> None:
        require_all_rows()
        declared = CronSchedule.objects.filter(tenant_id=tenant_id, removed_at=None)
        if schedule := declared.exclude(owner="").first():
            raise OperationError(
                f"Schedule {schedule.name!r} of tenant {tenant_id} is declared in the code of "
                f"{schedule.owner!r}, so the next deploy would restore it. Remove it there first."
            )
        if overrides_of_tenant(tenant_id, get_connection().alias).exists():
            require(actor, CHANGE_LIMIT)

    read_all_shards(check_shard)
    if not any(read_all_shards(lambda: _is_known(tenant_id)).values()):
        raise OperationError(
            f"Nothing is stored for tenant {tenant_id}, so nothing was offboarded. Compare it "
            "with the tenant of one of its jobs. Digits are read as an id, not as a name."
        )


def _is_known(tenant_id: int) -> bool:
    """Return whether this shard has anything of a tenant, or has offboarded it before."""
    rows = (
        TenantConfig.objects.filter(pk=tenant_id),
        Quota.objects.filter(tenant_id=tenant_id),
        overrides_of_tenant(tenant_id, get_connection().alias),
        AuditEntry.objects.filter(act=_ACTION, subject=str(tenant_id)),
    )
    return any(table.exists() for table in rows) or has_data(tenant_id)


def _empty(
    actor: Actor, tenant_id: int, timeout: timedelta, *, run_hooks: bool, reason: str
) -> Offboarding:
    """Delete schedules and cancel jobs, until none is left or the timeout has passed."""
    # A running job can't end while the caller's transaction has its row locked.
    may_wait = not any(connections[alias].in_atomic_block for alias in get_shards())
    deadline = monotonic() + (timeout.total_seconds() if may_wait else 0)
    schedules: list[str] = []
    cancelled: set[JobId] = set()
    reported: set[JobId] = set()
    jobs: dict[JobId, _Job] = {}
    for passes in count():
        jobs = _find_jobs(tenant_id, run_hooks=run_hooks)
        # A job may save a schedule just before it ends, so look for those after the jobs.
        if names := _find_schedules(tenant_id):
            delete = partial(delete_schedule, actor, tenant=tenant_id, reason=reason)
            schedules += [name for name in names if delete(name)]
            jobs |= _find_jobs(tenant_id, run_hooks=run_hooks)
        # The second pass cancels the hooks of the first, so it runs even after the deadline.
        if not jobs or (passes >= 2 and monotonic() >= deadline):  # noqa: PLR2004
            break
        # A dry run can't see the hooks that the cancellations enqueue, so they aren't reported.
        reported.update(job_id for job_id, job in jobs.items() if passes == 0 or not job.is_hook)
        to_cancel = sorted(job_id for job_id, job in jobs.items() if not job.is_stopping)
        cancelled_before = len(cancelled)
        for ids in batched(to_cancel, BATCH):
            result = cancel(actor, ids, reason=reason)
            cancelled.update(result.cancelled, result.requested)
            note_progress("Jobs cancelled", len(cancelled))
        if len(cancelled) == cancelled_before:
            sleep(min(_RETRY_AFTER, max(0, deadline - monotonic())))
    return Offboarding(schedules, sorted((cancelled & reported) - jobs.keys()), sorted(jobs))


def _find_schedules(tenant_id: int) -> list[str]:
    def read() -> list[str]:
        schedules = CronSchedule.objects.filter(tenant_id=tenant_id)
        return list(schedules.values_list("name", flat=True))

    return sorted({name for names in read_all_shards(read).values() for name in names})


def _find_jobs(tenant_id: int, *, run_hooks: bool) -> dict[JobId, _Job]:
    """Return the jobs that must end.

    It is one statement per shard, so it can't miss both a job that ends and what that enqueued.
    """

    def read() -> dict[JobId, _Job]:
        # The hooks of Celery tasks only keep the books. Without them, a chord would wait forever.
        jobs = ActiveJob.objects.filter(tenant_id=tenant_id).exclude(job_name=SETTLE)
        # Only the dependency of a hook is written with its parent's outcome.
        failures = JobDependency.objects.filter(is_batch=False, wants="failure")
        is_hook = Exists(failures.filter(job_id=OuterRef("pk"), status__isnull=False))
        if run_hooks:
            jobs = jobs.exclude(is_hook)
        rows = jobs.values_list("pk", "cancel_requested", is_hook)
        return {JobId(job_id): _Job(*facts) for job_id, *facts in rows}

    shards = read_all_shards(read).values()
    return {job_id: job for jobs in shards for job_id, job in jobs.items()}


def _mark_history(tenant_id: int) -> None:
    """Mark the jobs that a redrive could bring back. A tenant that returns gets unmarked ones."""
    jobs = CompletedJob.objects.filter(tenant_id=tenant_id, status__in=["dead", "cancelled"])
    for ids in page_keys(jobs, BATCH):
        mark_offboarded(get_connection(), ids)


def _delete_settings(actor: Actor, tenant_id: int, reason: str) -> None:
    alias = get_connection().alias
    with transaction.atomic(using=alias):
        Quota.objects.filter(tenant_id=tenant_id).delete()
        overrides_of_tenant(tenant_id, alias).delete()
        if config := lock_settings(tenant_id):
            config.delete(using=alias)
            record_for_tenant(actor, _ACTION, tenant_id, reason, {})
