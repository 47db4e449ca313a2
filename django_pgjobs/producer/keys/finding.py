"""Find a job by its unique key."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from django.db import connections

from ...arguments.payloads import encode_payload
from ...conf import get_settings
from ...conf.django_tenants import SCHEMA, TENANT_OF_SCHEMA
from ...definitions.definition import JobDefinition
from ...exceptions import InvalidOption, InvalidPayload, JobNotFound
from ...schema.job_meta import DATA, SCHEDULE
from ...shards import ask_for
from ...store.enqueue import NewJob
from ...store.keys.unique_keys import find_by_key, find_dead_by_key
from ..handles.enqueued import EnqueuedJob, get_job
from ..options import EnqueueOptions, current_tenant
from ..tenants import choose_tenant


def find_unique(
    definition: JobDefinition, options: EnqueueOptions, arguments: dict[str, Any]
) -> EnqueuedJob | None:
    """Return the job that has the key of these options or arguments. See ``JobRequest.find``."""
    key = options.key or _key_from_arguments(definition, arguments)
    tenant = int(choose_tenant(definition, options.tenant, arguments))
    return _find_holder(definition, tenant, key) or find_schemaless_holder(
        definition, options, key
    )


def find_schemaless_holder(
    definition: JobDefinition, options: EnqueueOptions, key: str | None
) -> EnqueuedJob | None:
    """With django-tenants, return the job that holds a key without naming a schema or a tenant.

    It was enqueued with SQL, or before jobs got their schema's tenant. Any schema may have meant
    it, so its key counts in all of them: a payment must not be repeated.
    """
    path = get_settings().current_tenant
    if path != TENANT_OF_SCHEMA or options.tenant is not None or definition.tenant_by:
        return None
    holder = _find_holder(definition, 0, key) if current_tenant(path) else None
    if holder is None:
        return None
    # A worker's process imports this module before the app registry is ready.
    from ...models.jobs import ActiveJob, CompletedJob, find_job_in  # noqa: PLC0415

    tables = {model: model.objects.only("meta") for model in (ActiveJob, CompletedJob)}
    row = ask_for(holder.id, partial(find_job_in, tables, holder.id))
    meta = (row and row.meta) or {}
    # A schedule's run is meant for the public schema.
    return None if SCHEDULE in meta or SCHEMA in meta.get(DATA, ()) else holder


def _find_holder(definition: JobDefinition, tenant: int, key: str | None) -> EnqueuedJob | None:
    def find() -> EnqueuedJob | None:
        for name in definition.names:
            # Only the name, tenant and key matter.
            job = NewJob(
                job_name=name,
                queue="",
                tenant_id=tenant,
                priority=0,
                payload="{}",
                payload_version=1,
                max_attempts=1,
            )
            job.idempotency_key = key
            job.key_policy = definition.key_policy
            if job_id := find_by_key(connections[get_settings().database], job):
                # A unique_for period can outlast its job's row in the history.
                with suppress(JobNotFound):
                    return get_job(job_id)
        return None

    # Any shard may have it: its queue is unknown, and its tenant may be moving. So ask each
    # shard, with 0 for the unknown job id.
    return ask_for(0, find)


def find_including_dead(
    definition: JobDefinition, options: EnqueueOptions, arguments: dict[str, Any]
) -> EnqueuedJob | None:
    """Like ``find_unique``, but also find the latest job with the key if that is dead."""
    key = options.key or _key_from_arguments(definition, arguments)
    tenant = int(choose_tenant(definition, options.tenant, arguments))

    def find() -> EnqueuedJob | None:
        connection = connections[get_settings().database]
        job_id = find_dead_by_key(connection, tenant, definition.names, key)
        return get_job(job_id) if job_id else None

    # The history is slow to search, so it comes second. A redrive may move the job in between.
    find_live = partial(find_unique, definition, options, arguments)
    return find_live() or ask_for(0, find) or find_live()


def _key_from_arguments(definition: JobDefinition, arguments: dict[str, Any]) -> str | None:
    if definition.unique_by is None:
        raise InvalidOption(
            f"find() needs a key: declare {definition.name} with unique_by, or pass "
            "unique_key to using()."
        )
    if definition.tenant_by not in set(definition.unique_by):
        arguments = {name: arguments[name] for name in arguments if name != definition.tenant_by}
    if arguments.keys() != set(definition.unique_by):
        raise InvalidPayload(
            f"find() takes the unique_by arguments of {definition.name}, which are "
            f"{list(definition.unique_by)}, not {list(arguments)}."
        )
    limit = get_settings().max_stored_payload_bytes
    stored = definition.storable(arguments)
    return definition.derive_unique_key(encode_payload(stored, max_bytes=limit))
