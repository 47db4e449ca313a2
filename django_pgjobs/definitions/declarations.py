"""Apply what ``@job`` declares to jobs that are enqueued without their code.

``pgjobs_enqueue()`` never has the code, and a process that fires schedules may not. They read the
declarations that ``migrate`` and workers have stored.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import replace

from ..conf import get_settings
from ..schema.job_meta import PROVISIONAL_ATTEMPTS, read_meta_entry
from ..store.claim.claiming import ClaimedJob
from ..store.enqueue import Declaration
from ..store.schedules import Firing
from .definition import JobDefinition
from .gates.keys import encoded_arguments, named_key
from .privacy.encryption import decrypt_for_keys


def list_declarations(definitions: Iterable[JobDefinition]) -> list[Declaration]:
    """Return the row to store for each current and former job name."""
    return [
        _build_declaration(definition, name)
        for definition in definitions
        for name in definition.names
    ]


def _build_declaration(definition: JobDefinition, name: str) -> Declaration:
    """Return the row for one job name."""
    # Store no unique key for two kinds of jobs. With a key, the waiting job of a debounced
    # definition would swallow the newer arguments. And SQL doesn't know the names of a Django
    # task's arguments, so all its jobs would get one key, and one group and tenant.
    is_task = definition.is_django_task
    unique_by = None if definition.debounce or is_task else definition.unique_by
    group_by = () if is_task else definition.group_by
    defaults = definition.encoded_arguments("{}")
    names = [*(unique_by or ()), *group_by]
    unique_for = None
    if definition.unique_for:
        unique_for = f"{definition.unique_for.total_seconds():f} s"
    return Declaration(
        job_name=name,
        queue_name=definition.queue or get_settings().default_queue,
        priority=definition.priority,
        max_attempts=_max_attempts(definition),
        payload_version=definition.payload_version,
        unique_for=unique_for,
        unique_by=unique_by,
        group_by=group_by or None,
        key_defaults=json.dumps({argument: defaults[argument] for argument in names}),
        tenant_by=None if is_task else definition.tenant_by,
    )


def _max_attempts(definition: JobDefinition) -> int:
    return definition.max_attempts or get_settings().default_max_attempts


def apply_declaration(
    firing: Firing, declared: Declaration | None, payload: str, tenant_id: int
) -> Firing:
    """Return a schedule's job with the stored options, as ``pgjobs_enqueue()`` applies them."""
    if declared is None:
        return firing
    defaults = json.loads(declared.key_defaults)
    payload = decrypt_for_keys(payload, defaults, job_name=declared.job_name, tenant_id=tenant_id)
    arguments = encoded_arguments(payload, defaults)
    key = None
    if declared.unique_by is not None:
        # With an empty unique_by, all jobs share one key.
        key = named_key(arguments, declared.unique_by) if declared.unique_by else "*"
    return replace(
        firing,
        queue=declared.queue_name or firing.queue,
        priority=declared.priority or firing.priority,
        max_attempts=declared.max_attempts or firing.max_attempts,
        idempotency_key=key,
        group_key=named_key(arguments, declared.group_by) if declared.group_by else None,
    )


def apply_declared_single_attempt(job: ClaimedJob, definition: JobDefinition | None) -> None:
    """Limit a claimed job to one attempt if it is declared so, and nobody asked for more.

    A job that was enqueued without its code may have the default ``max_attempts``, although it
    must start at most once. Its meta then marks that number as *provisional*. Only ``job`` changes
    here. Its row changes when the start is recorded, before the handler is called.
    """
    is_provisional = read_meta_entry(job.meta, PROVISIONAL_ATTEMPTS) is not None
    if is_provisional and definition is not None and _max_attempts(definition) == 1:
        job.attempt = 1
        job.max_attempts = 1
