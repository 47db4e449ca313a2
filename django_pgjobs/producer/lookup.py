"""Find a job by its unique key."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from django.db import connections

from ..conf import get_settings
from ..definitions.arguments.payloads import encode_payload
from ..definitions.definition import JobDefinition
from ..exceptions import InvalidOption, InvalidPayload, JobNotFound
from ..shards import ask_for
from ..store.enqueue import NewJob
from ..store.keys import find_by_key
from .enqueued import EnqueuedJob, get_job
from .options import EnqueueOptions
from .tenants import default_tenant


def find_unique(
    definition: JobDefinition, options: EnqueueOptions, arguments: dict[str, Any]
) -> EnqueuedJob | None:
    """Return the job that has the key of these options or arguments. See ``JobRequest.find``."""
    key, tenant = options.idempotency_key or _key_of(definition, arguments), options.tenant
    if tenant is None:
        tenant = default_tenant()

    def find() -> EnqueuedJob | None:
        for name in definition.names:
            # Only the name, tenant and key matter.
            job = NewJob(name, "", tenant, 0, "{}", 1, 1)
            job.idempotency_key, job.key_policy = key, definition.key_policy
            if job_id := find_by_key(connections[get_settings().database], job):
                # A period can outlast the history of its job.
                with suppress(JobNotFound):
                    return get_job(job_id)
        return None

    # Any shard may have it: its queue is unknown, and its tenant may be moving.
    return ask_for(0, find)


def _key_of(definition: JobDefinition, arguments: dict[str, Any]) -> str | None:
    if definition.unique_by is None:
        raise InvalidOption(
            f"find() needs a key: declare {definition.name} with unique_by, or pass "
            "idempotency_key to using()."
        )
    if arguments.keys() != set(definition.unique_by):
        raise InvalidPayload(
            f"find() takes the unique_by arguments of {definition.name}, which are "
            f"{list(definition.unique_by)}, not {list(arguments)}."
        )
    limit = get_settings().max_stored_payload_bytes
    return definition.unique_key_of(encode_payload(arguments, max_bytes=limit))
