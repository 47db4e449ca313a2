"""Erase all that one tenant's jobs have stored, but keep the job records and the settings.

Nothing is searched or decrypted: the tenant's id says which rows are meant.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from itertools import chain
from typing import Any, Final

from django.db import transaction
from django.db.models import QuerySet

from ...arguments.payloads import ERASED
from ...conf import get_connection, get_shards
from ...exceptions import OperationError, ShardUnavailable
from ...handler.context import running_job
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...models.internal import JobKey
from ...schema.job_meta import KEPT_FILES
from ...shards import ask_each
from ...states import SETTLE
from ...store.execute import JobId
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import may_access_tenant
from ..access.visibility import require_all_rows
from ..all_shards import on_all_shards
from ..dependents import list_cancelled_with
from ..privacy.erased_tasks import find_erasable_hooks
from ..privacy.paging import page_keys
from ..privacy.task_search import TaskSearch
from ..privacy.tenant_traces import erase_copies, erase_entries, erase_keys
from ..privacy.texts import Texts
from ..privacy.unreached import list_unsearched_places
from .cancellations import CANCEL_JOB
from .erasure import (
    ERASE_JOB,
    Erasure,
    ErasurePreview,
    cancel_and_erase,
    delete_files_of,
    delete_schedules,
)
from .reasons import check_reason
from .selection import BATCH, batched
from .tenant_caps import (
    EARLIER_END,
    editing_settings,
    lock_settings,
    read_end_after_erasure,
    record_for_tenant,
)

#: A job that finishes during one pass may have enqueued others, which the next pass finds.
_PASSES: Final = 3


def erase_tenant(
    actor: Actor, tenant_id: int, *, reason: str = "", all_files: bool = False
) -> Erasure:
    """Delete a tenant's schedules, cancel its unfinished jobs, and erase all of its jobs.

    Like ``erase``, it commits each batch separately, and is safe to run again.

    Raises:
        PermissionRequired: the actor may not erase data or cancel jobs.
        OperationError: see ``_check_erasable`` and ``erase``.
    """
    require(actor, CANCEL_JOB)
    check_reason(reason)
    refuse_own_tenant(tenant_id)
    _check_erasable(actor, tenant_id)
    return _erase(actor, int(tenant_id), reason=reason, all_files=all_files)


def preview_tenant(actor: Actor, tenant_id: int, *, lists_jobs: bool = True) -> ErasurePreview:
    """Count the jobs and schedules that ``erase_tenant`` would erase, and change nothing."""
    _check_erasable(actor, tenant_id)
    return _count(int(tenant_id), lists_jobs=lists_jobs)


def _check_erasable(actor: Actor, tenant_id: int) -> None:
    """Refuse tenant 0, a tenant outside the actor's scope, and one that no shard has data of.

    The last is probably a mistyped id, and its erasure must not report success.
    """
    require(actor, ERASE_JOB)
    if not tenant_id:
        raise OperationError(
            "Tenant 0 stands for all jobs without a tenant, so it can't be erased. Erase a person "
            "by tag, argument or text instead."
        )
    if not may_access_tenant(actor, tenant_id):
        raise OperationError(f"You don't have access to tenant {tenant_id}.")
    try:
        answers = ask_each(lambda: has_data(tenant_id), get_shards())
    except ShardUnavailable as error:
        answers = error.answers
        if not any(answers.values()):
            raise ShardUnavailable(error.errors) from None
    if not any(answers.values()):
        raise OperationError(
            f"Nothing is stored for tenant {tenant_id}, so nothing was erased. Compare it with "
            "the tenant of one of its jobs. They may also be past the retention period."
        )


def refuse_own_tenant(tenant_id: int) -> None:
    """Raise OperationError if the caller is a job of this tenant."""
    if (caller := running_job()) is not None and caller.tenant_id == tenant_id:
        raise OperationError(
            f"This job belongs to tenant {tenant_id}, so it would cancel itself. "
            "Enqueue it with using(tenant=0)."
        )


def has_data(tenant_id: int) -> bool:
    """Return whether the current shard has a job, a key or a schedule of a tenant."""
    require_all_rows()
    models: tuple[Any, ...] = (CronSchedule, JobKey, ActiveJob, CompletedJob)
    return any(model.objects.filter(tenant_id=tenant_id).exists() for model in models)


@on_all_shards
def _count(tenant_id: int, *, lists_jobs: bool) -> ErasurePreview:
    unfinished = ActiveJob.objects.filter(tenant_id=tenant_id)
    return ErasurePreview(
        cancelled=list_cancelled_with(unfinished) if lists_jobs else [],
        jobs=sum(jobs.count() for jobs in _select_unerased(tenant_id)),
        schedules=CronSchedule.objects.filter(tenant_id=tenant_id).count(),
    )


@on_all_shards
def _erase(actor: Actor, tenant_id: int, *, reason: str, all_files: bool) -> Erasure:
    """Erase the tenant's data on the current shard."""
    require_all_rows()
    erasure = Erasure(unreached=list_unsearched_places())
    unfinished, _finished = _select_unerased(tenant_id)
    if unfinished.exists():
        pause_for_erasure(actor, tenant_id, reason)
    # The schedules go first, so that they enqueue nothing more.
    _erase_traces(actor, tenant_id, reason, erasure, is_repeat=False)
    _erase_jobs(actor, tenant_id, reason, erasure)
    # A job that was running may have saved a schedule, which may have fired since.
    if _erase_traces(actor, tenant_id, reason, erasure, is_repeat=True):
        _erase_jobs(actor, tenant_id, reason, erasure)
    history = CompletedJob.objects.filter(tenant_id=tenant_id)
    for ids in page_keys(history, BATCH):
        erase_copies(tenant_id, ids)
    erase_keys(tenant_id)
    for ids in page_keys(history.filter(meta__has_key=KEPT_FILES), BATCH):
        erasure.kept_files += delete_files_of(ids, all_files=all_files)
    # A job that is still running will enqueue its hook.
    if not erasure.running:
        end_erasure_pause(actor, tenant_id, reason)
    return erasure


def _erase_traces(
    actor: Actor, tenant_id: int, reason: str, erasure: Erasure, *, is_repeat: bool
) -> bool:
    """Delete the schedules, and clear the audit log's entries. Return whether there were any."""
    schedules = CronSchedule.objects.filter(tenant_id=tenant_id)
    with transaction.atomic(using=get_connection().alias):
        counts = {
            "schedules": delete_schedules(list(schedules.values_list("pk", flat=True)), erasure),
            "entries": erase_entries(tenant_id),
        }
        erasure.entries += counts["entries"]
        has_found = any(counts.values())
        if has_found or not is_repeat:
            record(actor, "erase traces", tenants=[tenant_id], reason=reason, details=counts)
    return has_found


def _erase_jobs(actor: Actor, tenant_id: int, reason: str, erasure: Erasure) -> None:
    tasks = TaskSearch([], Texts([]))
    remaining = _list_unerased(tenant_id)
    found_first = set(remaining)
    erased: set[JobId] = set()
    for _ in range(_PASSES):
        erased.update(cancel_and_erase(actor, remaining, tasks, reason, erasure))
        tried, remaining = remaining, _list_unerased(tenant_id)
        if set(remaining).issubset(tried):
            break
    erasure.running = remaining
    # A dry run can't see the hooks that the cancellations enqueue, so they aren't counted.
    if new_ids := erased - found_first:
        for ids in batched(sorted(erased), BATCH):
            erasure.jobs -= len(new_ids.intersection(find_erasable_hooks(ids)))


def _select_unerased(tenant_id: int) -> Iterator[QuerySet[Any]]:
    """Yield the unfinished jobs first, so that one that finishes meanwhile isn't missed."""
    # The hook of a Celery task must still run: see erased_tasks.py.
    yield ActiveJob.objects.filter(tenant_id=tenant_id).exclude(job_name=SETTLE, payload={})
    yield CompletedJob.objects.filter(tenant_id=tenant_id).exclude(payload={ERASED: True})


def _list_unerased(tenant_id: int) -> list[JobId]:
    pages = (page for jobs in _select_unerased(tenant_id) for page in page_keys(jobs, BATCH))
    return sorted(set(chain.from_iterable(pages)))


def pause_for_erasure(actor: Actor, tenant_id: int, reason: str) -> None:
    """Pause a tenant on the current shard without an end, so that no job or hook of it starts.

    The permission to erase it covers this. An erasure may take several runs, and the audit log
    tells the last one whether the pause is its own.
    """
    with editing_settings(None, tenant_id) as config:
        if config.is_paused and config.paused_until is None:
            return
        details = {EARLIER_END: config.paused_until.isoformat() if config.paused_until else ""}
        config.max_concurrent_jobs = 0
        config.paused_until = None
        config.save(update_fields=["max_concurrent_jobs", "paused_until"])
        record_for_tenant(actor, "pause tenant", tenant_id, reason, details)


def end_erasure_pause(actor: Actor, tenant_id: int, reason: str) -> None:
    """Undo ``pause_for_erasure``, unless an operator has changed the tenant since."""
    if read_end_after_erasure(tenant_id) is None:
        return
    with transaction.atomic(using=get_connection().alias):
        config = lock_settings(tenant_id)
        # Read it again under the lock, which an operator's pause takes too.
        end = read_end_after_erasure(tenant_id)
        if end is None or config is None or not config.is_paused:
            return
        if end:
            config.paused_until = datetime.fromisoformat(end)
            config.save(update_fields=["paused_until"])
            record_for_tenant(actor, "pause tenant", tenant_id, reason, {"until": end})
        else:
            config.max_concurrent_jobs = config.cap_after_pause
            config.save(update_fields=["max_concurrent_jobs"])
            record_for_tenant(actor, "resume tenant", tenant_id, reason, {})
