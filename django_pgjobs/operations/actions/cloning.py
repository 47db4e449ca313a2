"""Clone a job: enqueue a copy of it, with the same or different arguments."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from django.db import transaction

from ...arguments.payloads import decode_stored, encode_value, is_erased
from ...definitions.privacy.encryption import upcast_arguments
from ...definitions.registry import registry
from ...definitions.tenancy.arguments import tenant_after_edit
from ...exceptions import (
    EncryptionKeyMissing,
    EnqueueError,
    InvalidPayload,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ...handler.locales import override_locale
from ...models.jobs import ActiveJob, CompletedJob, find_job
from ...parsing.tenants import with_stored_key
from ...producer.handles.enqueued import EnqueuedJob
from ...producer.jobs import arguments_by_name, enqueue_copy
from ...schema.job_columns import CLONED, carried_columns
from ...schema.job_meta import DATA, SAFE_TEXT, TAGS, TENANT_KEY
from ...schema.mail_names import is_sent_email
from ...shards import ask_for, on_shard, shard_for
from ...states import EVENT_JOBS, MAX_AGE
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import may_access_tenant
from ..job_names import refuse_celery_task
from .reasons import check_reason

CLONE_JOB: Final = "django_pgjobs.clone_job"


def clone(
    actor: Actor, job_id: int, arguments: Mapping[str, Any] | None = None, *, reason: str = ""
) -> EnqueuedJob:
    """Enqueue a copy of a job, finished or not. The original is unchanged.

    The copy has the original's queue, priority, tenant, tags, group, meta, language and time
    zone, and can start immediately: it has no start time, expiry, batch or dependencies. The
    idempotency key isn't copied, but a job that is declared unique stays unique: if a duplicate
    holds the key, that job is returned. If you change the argument that ``tenant_by`` names, the
    tenant follows.

    Args:
        arguments: all of the handler's arguments, by name. Defaults to those of the original.

    Raises:
        PermissionRequired: the actor may not clone jobs.
        OperationError: the job doesn't exist, it isn't registered in this process, it is a
            Celery task or an email that was sent, or the arguments were erased or don't match the
            handler's signature.
    """
    require(actor, CLONE_JOB)
    check_reason(reason)
    job = ask_for(job_id, lambda: find_job(job_id))
    if job is None or not may_access_tenant(actor, job.tenant_id):
        raise OperationError(f"Job {job_id} doesn't exist. Its history may have been deleted.")
    refuse_celery_task(registry.load(job.job_name))
    if arguments is None and is_erased(job.payload):
        raise OperationError(f"The arguments of job {job_id} were erased. Pass new ones.")
    if is_sent_email(job.job_name, job.payload) and not (arguments or {}).get("content"):
        raise OperationError(
            f"Job {job_id} is an email whose content was deleted when it was sent or skipped, so "
            "a clone would send nothing. Send the email again from your application."
        )
    try:
        new_arguments = _arguments_of_copy(job, arguments)
        # Pass the original's arguments too, so that the enqueue recognizes the unedited ones. The
        # job's schema has already converted those, and must not convert them again.
        converted = new_arguments if arguments is None else _converted_arguments(job)
        tenant = _tenant_of_copy(job, arguments)
        if not may_access_tenant(actor, tenant):
            raise OperationError(f"You don't have access to tenant {tenant}.")
        options = options_of_copy(job) | {"tenant": tenant}
        shard = shard_for(tenant=tenant, queue=job.queue_name)
        with on_shard(shard), transaction.atomic(using=shard):
            # Use the job's language and time zone, not the operator's.
            with override_locale(job.meta or {}):
                handle = enqueue_copy(job.job_name, new_arguments, converted, **options)
            if handle.created:
                record(
                    actor,
                    "clone job",
                    job.job_name,
                    ids=[handle.id],
                    tenants=[tenant],
                    reason=reason,
                    details={"of": job.id},
                )
    except (EncryptionKeyMissing, EnqueueError, StorageUnavailable, UndecodablePayload) as error:
        raise OperationError(str(error)) from error
    return handle


def _arguments_of_copy(
    job: ActiveJob | CompletedJob, entered: Mapping[str, Any] | None
) -> Mapping[str, Any]:
    """Return the copy's arguments. Only an unedited one keeps the original's safe text."""
    if entered is None:
        return upcast_arguments(job, is_for_handler=True)
    if SAFE_TEXT not in (job.meta or {}):
        return entered
    arguments = dict(entered)
    for name, value in _readable_arguments(job).items():
        # An entered value may be an object, which only its annotation can encode.
        with suppress(InvalidPayload):
            if name in entered and encode_value(entered[name], name) == encode_value(value, name):
                arguments[name] = value
    return arguments


def _tenant_of_copy(job: ActiveJob | CompletedJob, arguments: Mapping[str, Any] | None) -> int:
    """Return the original's tenant, or the one that an edited ``tenant_by`` argument names."""
    tenant = with_stored_key(job.tenant_id, (job.meta or {}).get(TENANT_KEY))
    definition = registry.get(job.job_name)
    if arguments is None or definition.tenant_by is None:
        return tenant
    before = _readable_arguments(job)
    # Validate the edited arguments, without converting the unedited ones a second time.
    after = definition.bind_again(arguments_by_name(job.job_name, arguments), before)
    return tenant_after_edit(definition, tenant, before, after)


def _converted_arguments(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return the arguments that the job's schema has converted, if they can be read."""
    return {} if registry.get(job.job_name).schema is None else _readable_arguments(job)


def _readable_arguments(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    # Ignore any error, because operators replace an unreadable job by cloning it with new
    # arguments.
    with suppress(Exception):
        return upcast_arguments(job, is_for_handler=True)
    return {}


def options_of_copy(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return the arguments of ``using()`` that a copy of a job gets."""
    meta = job.meta or {}
    definition = registry.load(job.job_name)
    options = {column.option: getattr(job, column.name) for column in carried_columns(CLONED)}
    if definition is not None and definition.group_by:
        # The group is derived from the arguments.
        del options["group"]
    if job.job_name in EVENT_JOBS and (age := (meta.get(DATA) or {}).get(MAX_AGE)):
        # An outbox event keeps its maximum age, which counts from now for the copy.
        options["expires"] = age
    return options | {"tags": meta.get(TAGS, ()), "meta": decode_stored(meta.get(DATA))}
