"""Give waiting jobs another tenant: one that the caller names, or that of their ``tenant_by``.

In this module, ``tenant`` is the new tenant's id, or None for the one that ``tenant_by`` names.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Any, Final, TypeAlias

from django.db import transaction
from django.db.models import QuerySet
from django.db.models.functions import Now

from ...conf import get_connection
from ...definitions.privacy.encryption import (
    declared_names,
    encrypted_names,
    ordered_payload,
    reencrypt_arguments,
    upcast_arguments,
)
from ...definitions.registry import registry
from ...definitions.tenancy.arguments import tenant_of_arguments
from ...definitions.tenancy.keys import key_to_store
from ...exceptions import AttemptError, EnqueueError, OperationError
from ...models import ActiveJob, CompletedJob
from ...models.internal import JobKey
from ...parsing.tenants import Tenant, plain_tenant
from ...producer.gates.after_commit import unblock_after_commit
from ...producer.keys.former_names import job_aliases_json
from ...producer.waking import wake_queues
from ...schema.gate_names import DEBOUNCE, GROUP, KEY
from ...schema.job_meta import KEY_GATE, SHARED_KEY
from ...shards import shard_for
from ...states import JobStatus
from ...store.execute import JobId
from ...store.operations.administer import FoundForMove
from ...store.operations.reassignments import Reassignment, check_reassignments, reassign_jobs
from ...store.shards.ids import list_held_tenants
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import filter_by_tenants, may_access_tenant, tenant_scope
from ..all_shards import on_all_shards, on_shards_of_jobs
from ..filters import UnfinishedFilter, require_selection
from ..job_names import name_of_job
from ..privacy.reencryption import columns_for_payload
from ..tenant_inputs import resolve_tenant
from .forecasts import ALREADY_THERE, FINISHED, Batches, Remarks
from .moves import MOVE_JOB, JobMove
from .reasons import check_reason
from .redrives import KeyLocked, key_lock_timeout
from .selection import (
    BATCH,
    batched,
    find_batches,
    lock_timeouts,
    retry_until_unlocked,
    validate_job_ids,
)

# These are stored in the audit log, so they must not quote arguments.
RUNNING: Final = "It is running."
NO_TENANT_BY: Final = "Its job has no tenant_by, or is not declared in this process."
UNREADABLE: Final = "Its tenant_by argument can't be read, or is not a tenant."
FORBIDDEN: Final = "You don't have access to its new tenant."
OTHER_SHARD: Final = "Its new tenant is on another shard, or one of the two is being moved."
BOUND: Final = "It has encrypted values or files, which only its own tenant can read."
KEY_TAKEN: Final = "A job of its new tenant has the same unique key."
GROUP_TAKEN: Final = "It has started, and so has a job of that group in its new tenant."

#: What a job would occupy in its new tenant: that tenant, and a job name and key, or a group.
Slot: TypeAlias = tuple[int, str, str]
#: The former tenant of the job that occupies each slot.
Occupied: TypeAlias = dict[Slot, int]


def read_new_tenant(
    actor: Actor, tenant: Tenant | None, *, tenant_by: bool, others: Iterable[object]
) -> int | None:
    """Return the id of the new tenant, or None with ``tenant_by``.

    ``others`` are the new queue and job name, which must be None.
    """
    if (tenant is not None and tenant_by) or any(other is not None for other in others):
        raise OperationError(
            "Move jobs to one of: a tenant, the tenant of their tenant_by, or a queue and name."
        )
    return None if tenant is None else resolve_tenant(actor, tenant)


@on_shards_of_jobs
def reassign(actor: Actor, ids: Iterable[int], tenant: int | None, *, reason: str = "") -> JobMove:
    """Give jobs another tenant. They keep their id, time, key, position, steps and dependencies.

    Raises:
        PermissionRequired: the actor may not move jobs.
        OperationError: an id or the reason is invalid.
    """
    require(actor, MOVE_JOB)
    check_reason(reason)
    wanted = validate_job_ids(ids)
    results = retry_until_unlocked(
        wanted,
        lambda missing: _reassign(actor, missing, tenant, reason),
        lambda missing: lock_timeouts(_visible(actor, missing)),
    )
    moved = [job_id for job_id, result in results.items() if result.is_moved]
    refused = {job_id: result.refusal for job_id, result in results.items() if result.refusal}
    handled = {*moved, *refused}
    return JobMove(moved, list(refused.items()), [pk for pk in wanted if pk not in handled])


def reassign_matching(
    actor: Actor, wanted: UnfinishedFilter, tenant: int | None, *, reason: str = ""
) -> JobMove:
    """Reassign the jobs that match now, batch by batch. Raises like ``reassign``."""
    require(actor, MOVE_JOB)
    check_reason(reason)
    require_selection(wanted)
    batches = find_batches(actor, wanted)
    result = JobMove.sum(reassign(actor, ids, tenant, reason=reason) for ids in batches)
    if tenant is None:
        copy_finished_keys(actor, wanted, reason=reason)
    return result


def forecast_reassignment(batches: Batches, tenant: int | None) -> Remarks:
    """Yield the jobs that ``reassign`` would refuse or skip."""
    occupied: Occupied = {}
    for ids in batches:
        jobs = list(_visible(None, list(ids)))
        rows, refused = _plan(None, jobs, tenant, occupied)
        unfinished = {job.pk for job in jobs}
        for job_id in sorted(set(ids) - {row.id for row in rows}):
            yield job_id, refused.get(job_id, ALREADY_THERE if job_id in unfinished else FINISHED)


def _visible(actor: Actor, ids: list[JobId]) -> QuerySet[ActiveJob]:
    return filter_by_tenants(ActiveJob.objects.filter(pk__in=ids), tenant_scope(actor))


def _reassign(
    actor: Actor, ids: list[JobId], tenant: int | None, reason: str
) -> list[FoundForMove]:
    """Move the jobs that aren't locked. Each try is one transaction, which frees its locks."""
    with transaction.atomic(using=get_connection().alias):
        unlocked = _visible(actor, ids).select_for_update(skip_locked=True, no_key=True)
        jobs = list(unlocked.order_by("pk"))
        rows, refused = _plan(actor, jobs, tenant, {})
        if rows and not _try_to_write(rows):
            # Another transaction is enqueueing a job with one of the keys. Find out which.
            refused |= {row.id: KEY_TAKEN for row in rows if not _try_to_write([row])}
        moved = {row.id: row.tenant_id for row in rows if row.id not in refused}
        if moved or refused:
            details: dict[str, object] = {"tenant": "tenant_by" if tenant is None else str(tenant)}
            if refused:
                details["refused"] = Counter(refused.values())
            tenants = {*moved.values(), *(job.tenant_id for job in jobs)}
            record(
                actor,
                "move jobs",
                ids=list(moved),
                tenants=tenants,
                reason=reason,
                details=details,
            )
        wake_queues(get_connection(), Counter(job.queue_name for job in jobs if job.pk in moved))
        unblock_after_commit(
            gate for job in jobs for gate in _gates(job, moved.get(JobId(job.pk)))
        )
    locked = [JobId(job.pk) for job in jobs]
    return [FoundForMove(pk, is_moved=pk in moved, refusal=refused.get(pk, "")) for pk in locked]


def _try_to_write(rows: Sequence[Reassignment]) -> bool:
    try:
        with key_lock_timeout():
            reassign_jobs(get_connection(), rows)
            payloads = {row.id: row.payload for row in rows if row.payload is not None}
            for job in ActiveJob.objects.filter(pk__in=payloads).only("payload", "meta"):
                columns = columns_for_payload(job, payloads[JobId(job.pk)])
                ActiveJob.objects.filter(pk=job.pk).update(**columns)
    except KeyLocked:
        return False
    return True


def _gates(job: ActiveJob, new_tenant: int | None) -> Iterator[str]:
    """Yield the gates that a move may open, or at which unblocking skipped the locked job."""
    if job.held_by:
        yield job.held_by
    if job.group_key:
        yield f"{GROUP}{job.tenant_id}/{job.group_key}"
        if new_tenant is not None:
            yield f"{GROUP}{new_tenant}/{job.group_key}"


class _Refused(Exception):
    """A job's ``tenant_by`` names no tenant, for the reason in ``args``."""


def _plan(
    actor: Actor, jobs: Sequence[ActiveJob], tenant: int | None, occupied: Occupied
) -> tuple[list[Reassignment], dict[JobId, str]]:
    """Return the jobs to move, and why others can't be. The rest already have their tenant."""
    connection = get_connection()
    rows, refused = _find_new_tenants(actor, jobs, tenant)
    jobs_by_id = {job.pk: job for job in jobs}
    for check in check_reassignments(connection, [*rows.values()], aliases=job_aliases_json()):
        job = jobs_by_id[check.id]
        key_slot, group_slot = _slots(job, rows[check.id].tenant_id)
        if check.is_bound:
            refused[check.id] = BOUND
        elif check.is_key_taken or _collides(key_slot, job, occupied):
            refused[check.id] = KEY_TAKEN
        elif check.is_group_taken or _collides(group_slot, job, occupied):
            refused[check.id] = GROUP_TAKEN
    return [row for row in rows.values() if row.id not in refused], refused


def _find_new_tenants(
    actor: Actor, jobs: Sequence[ActiveJob], tenant: int | None
) -> tuple[dict[JobId, Reassignment], dict[JobId, str]]:
    """Like ``_plan``, without checking what the jobs have stored."""
    connection = get_connection()
    held = set(list_held_tenants(connection))
    find_shard = cache(shard_for)
    rows = {}
    refused = {}
    for job in jobs:
        job_id = JobId(job.pk)
        try:
            new_tenant = _read_tenant_by(job) if tenant is None else tenant
        except _Refused as refusal:
            refused[job_id] = str(refusal)
            continue
        tenant_id = int(new_tenant)
        if tenant_id == job.tenant_id:
            continue
        is_here = find_shard(tenant=tenant_id, queue=job.queue_name) == connection.alias
        if job.status == JobStatus.RUNNING:
            refused[job_id] = RUNNING
        elif not may_access_tenant(actor, tenant_id):
            refused[job_id] = FORBIDDEN
        elif not is_here or held & {tenant_id, job.tenant_id}:
            refused[job_id] = OTHER_SHARD
        elif isinstance(job.payload, dict) and declared_names(job.payload):
            refused[job_id] = BOUND
        else:
            key = key_to_store(new_tenant, registry.load(job.job_name))
            rows[job_id] = Reassignment(job_id, tenant_id, key, _rebind_secrets(job, tenant_id))
    return rows, refused


def _rebind_secrets(job: ActiveJob, tenant_id: int) -> dict[str, Any] | None:
    """Return the payload with its automatic tokens encrypted for another tenant, if it has any."""
    payload = ordered_payload(job)
    if not (isinstance(payload, dict) and (names := encrypted_names(payload))):
        return None
    return reencrypt_arguments(
        payload, names, job_name=job.job_name, tenant_id=job.tenant_id, new_tenant_id=tenant_id
    )


def _slots(job: ActiveJob, tenant_id: int) -> tuple[Slot | None, Slot | None]:
    """Return the key that a job would occupy in a tenant, and its group if it has started."""
    meta = job.meta if isinstance(job.meta, dict) else {}
    # A debounced job has only its key's gate, which ends in a hash of the key.
    key = meta.get(SHARED_KEY) or job.idempotency_key or meta.get(KEY_GATE, "").partition("/")[2]
    return (
        (tenant_id, job.job_name, key) if key else None,
        (tenant_id, "", job.group_key) if job.group_key and job.started_at else None,
    )


def _collides(slot: Slot | None, job: ActiveJob, occupied: Occupied) -> bool:
    """Occupy a key or group, and return whether a job from another tenant was there first."""
    return slot is not None and occupied.setdefault(slot, job.tenant_id) != job.tenant_id


def _read_tenant_by(job: ActiveJob | CompletedJob) -> int:
    definition = registry.load(job.job_name)
    if definition is None or definition.tenant_by is None:
        raise _Refused(NO_TENANT_BY)
    try:
        return tenant_of_arguments(definition, upcast_arguments(job, with_files=False))
    except (AttemptError, EnqueueError):
        raise _Refused(UNREADABLE) from None


@on_all_shards
def copy_finished_keys(actor: Actor, wanted: UnfinishedFilter, *, reason: str = "") -> None:
    """Copy the ``unique_for`` keys of completed jobs to the tenants that ``tenant_by`` names.

    Otherwise their work could be done again. Only the filter's job and tenant select keys.
    """
    require(actor, MOVE_JOB)
    definitions = [registry.load(name_of_job(wanted.job))] if wanted.job else list(registry)
    names = [name for job in definitions if job and job.tenant_by for name in job.names]
    keys = JobKey.objects.filter(job_name__in=names, expires_at__gt=Now())
    keys = keys.exclude(idempotency_key__regex=f"^({KEY}|{DEBOUNCE})-?[0-9]+/[0-9a-f]{{32}}")
    if wanted.tenant is not None:
        keys = keys.filter(tenant_id=plain_tenant(wanted.tenant))
    keys_by_job = {key.job_id: key for key in filter_by_tenants(keys, tenant_scope(actor))}
    for ids in batched(sorted(keys_by_job), BATCH):
        holders = CompletedJob.objects.filter(id__in=ids, status=JobStatus.COMPLETED)
        copies = list(_copy_keys(actor, holders.defer("result", "log"), keys_by_job))
        if copies:
            with transaction.atomic(using=get_connection().alias):
                JobKey.objects.bulk_create(copies, ignore_conflicts=True)
                details = {"tenant": "tenant_by", "keys": len(copies)}
                tenants = {key.tenant_id for key in copies}
                record(actor, "move jobs", ids=[], tenants=tenants, reason=reason, details=details)


def _copy_keys(
    actor: Actor, holders: Iterable[CompletedJob], keys_by_job: dict[int, JobKey]
) -> Iterator[JobKey]:
    for job in holders:
        try:
            tenant_id = int(_read_tenant_by(job))
        except _Refused:
            continue
        key = keys_by_job[job.id]
        if tenant_id != key.tenant_id and may_access_tenant(actor, tenant_id):
            key.tenant_id = tenant_id
            yield key
