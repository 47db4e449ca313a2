"""Enqueue a job for an operator, with an entry in the audit log."""

from __future__ import annotations

from collections.abc import Mapping
from types import EllipsisType
from typing import Any, Final

from django.db import transaction

from ...adapters.task_objects import is_task, options_from_using
from ...definitions.definition import JobDefinition
from ...definitions.tenancy.arguments import tenant_of_arguments
from ...exceptions import EnqueueError, OperationError
from ...handler.locales import override_locale
from ...parsing.tenants import tenant_id_with_key
from ...producer.handles.enqueued import EnqueuedJob
from ...producer.jobs import arguments_by_name, enqueue
from ...producer.options import EnqueueOptions
from ...producer.tenants import default_tenant
from ...shards import on_shard, shard_for
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import find_forbidden_tenant, may_access_tenant
from ..job_names import JobOrName, load_job
from .reasons import check_reason

ENQUEUE_JOB: Final = "django_pgjobs.enqueue_job"


def enqueue_job(
    actor: Actor,
    name: JobOrName,
    arguments: Mapping[str, Any],
    *,
    tenant: int | EllipsisType | None = ...,
    reason: str = "",
    **options: Any,
) -> EnqueuedJob:
    """Enqueue a registered job. ``options`` are those of ``using()``.

    The current tenant applies only with ``tenant=None``. The audit log doesn't get the arguments.

    Raises:
        PermissionRequired: the actor may not enqueue jobs.
        OperationError: the job is not registered, the tenant is outside the actor's scope, an
            argument or option is invalid, or a quota is used up.
    """
    require(actor, ENQUEUE_JOB)
    check_reason(reason)
    definition = load_job(name)
    if is_task(name):
        options = options_from_using(name) | options
    try:
        tenant = _resolve_tenant(definition, tenant, arguments)
        if not may_access_tenant(actor, tenant):
            raise OperationError(f"You don't have access to tenant {tenant}.")
        if definition.tenant_by is not None:
            bound = _bind(definition, arguments)
            if (foreign := find_forbidden_tenant(actor, definition, bound)) is not None:
                raise OperationError(f"You don't have access to tenant {foreign}.")
        queue = EnqueueOptions().changed(tenant=tenant, **options).queue or definition.queue
        shard = shard_for(tenant=tenant, queue=queue)
        with on_shard(shard), transaction.atomic(using=shard):
            # The job must not run in the operator's language or time zone.
            with override_locale({}):
                handle = enqueue(definition.name, arguments, tenant=tenant, **options)
            # Record a duplicate too: it replaces the arguments of a debounced job.
            record(
                actor,
                "enqueue job",
                definition.name,
                ids=[handle.id],
                tenants=[tenant],
                reason=reason,
                details={"created": handle.created},
            )
    except EnqueueError as error:
        raise OperationError(str(error)) from error
    return handle


def _resolve_tenant(
    definition: JobDefinition,
    tenant_option: int | EllipsisType | None,
    arguments: Mapping[str, Any],
) -> int:
    """Return the given tenant, or else the one in the job's ``tenant_by`` argument.

    Without either, None means the current tenant, and ``...`` (not given) means no tenant.
    """
    if tenant_option is not None and tenant_option is not ...:
        tenant: int = tenant_id_with_key(tenant_option)
        return tenant
    if definition.tenant_by is not None:
        return tenant_of_arguments(definition, _bind(definition, arguments))
    return default_tenant() if tenant_option is None else 0


def _bind(definition: JobDefinition, arguments: Mapping[str, Any]) -> dict[str, Any]:
    return definition.bind((), arguments_by_name(definition.name, arguments))
