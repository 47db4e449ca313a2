"""Clone a job: enqueue another one like it, with the same arguments or with others."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from django.db import transaction
from django.utils import translation

from ..definitions.arguments.encryption import upcast_arguments
from ..definitions.arguments.payloads import decode_stored
from ..definitions.registry import registry
from ..exceptions import (
    EncryptionKeyMissing,
    EnqueueError,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ..models.jobs import find_job
from ..producer.enqueued import EnqueuedJob
from ..producer.jobs import enqueue
from ..shards import ask_for, on_shard, shard_for
from .actors import require
from .audit import record
from .tenants import is_own

CLONE_JOB: Final = "django_pgjobs.clone_job"


def clone(actor: Any, job_id: int, arguments: Mapping[str, Any] | None = None) -> EnqueuedJob:
    """Enqueue a new job like another one, which stays as it is.

    It has the queue, priority, tenant, tags, group, meta and language of that job, and starts
    at once.

    An idempotency key is not taken over, but a job that its declaration makes unique stays so: if
    an unfinished one has the same values, that one is returned.

    Args:
        actor: a user, or None.
        job_id: of the job, unfinished or finished.
        arguments: of the handler, by name; those of the job unless given.

    Raises:
        PermissionRequired: the actor may not clone jobs.
        OperationError: there is no such job, its definition is not known to this process, or the
            arguments do not fit the handler.
    """
    require(actor, CLONE_JOB)
    job = ask_for(job_id, lambda: find_job(job_id))
    if job is None or not is_own(actor, job.tenant_id):
        raise OperationError(f"There is no job {job_id}: its history was dropped, maybe.")
    try:
        given = upcast_arguments(job) if arguments is None else arguments
        shard = shard_for(tenant=job.tenant_id, queue=job.queue_name)
        with on_shard(shard), transaction.atomic(using=shard):
            # Not the language of the operator.
            with translation.override((job.meta or {}).get("language")):
                made = enqueue(job.job_name, given, **_options_of(job))
            if made.created:
                record(
                    actor,
                    "clone job",
                    job.job_name,
                    ids=[made.id],
                    tenants=[job.tenant_id],
                    details={"of": job.id},
                )
    except (EncryptionKeyMissing, EnqueueError, StorageUnavailable, UndecodablePayload) as error:
        raise OperationError(str(error)) from error
    return made


def _options_of(job: Any) -> Any:
    meta = job.meta or {}
    definition = registry.load(job.job_name)
    has_own_group = definition is not None and definition.group_by
    return {
        "queue": job.queue_name,
        "priority": job.priority,
        "tenant": job.tenant_id,
        "tags": meta.get("tags", ()),
        "meta": decode_stored(meta.get("data")),
        # That of the declaration follows from the arguments.
        "group": None if has_own_group else job.group_key,
    }
