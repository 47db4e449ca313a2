"""Find a job by its unique key."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from django.db import connections

from ...arguments.payloads import encode_payload
from ...conf import get_settings
from ...definitions.definition import JobDefinition
from ...exceptions import InvalidOption, InvalidPayload, JobNotFound
from ...shards import ask_for
from ...store.enqueue import NewJob
from ...store.keys import find_by_key
from ..handles.enqueued import EnqueuedJob, get_job
from ..options import EnqueueOptions
from ..tenants import choose_tenant


def find_unique(
    definition: JobDefinition, options: EnqueueOptions, arguments: dict[str, Any]
) -> EnqueuedJob | None:
    """Return the job that has the key of these options or arguments. See ``JobRequest.find``."""
    key = options.idempotency_key or _key_from_arguments(definition, arguments)
    tenant = int(choose_tenant(definition, options.tenant, arguments))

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


def _key_from_arguments(definition: JobDefinition, arguments: dict[str, Any]) -> str | None:
    if definition.unique_by is None:
        raise InvalidOption(
            f"find() needs a key: declare {definition.name} with unique_by, or pass "
            "idempotency_key to using()."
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
