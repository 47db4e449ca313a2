"""Choose the tenant of a new job.

A tenant is stored as a number. One that is given as a UUID or a string, its *key*, is stored as a
hash of at least ``SMALLEST_HASH``, and the key goes into the job's meta. A ``HashedTenant`` is
such a number that still knows its key.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ..arguments.payloads import encode
from ..arguments.safe_text import meta_for_new_form
from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.files import read_files, referenced_files, write_files
from ..definitions.privacy.encryption import (
    encrypted_names,
    reencrypt_arguments,
)
from ..definitions.tenancy.arguments import tenant_of_arguments
from ..definitions.tenancy.keys import meta_with_key, read_stored_tenant_key
from ..exceptions import PayloadNotStored, StorageUnavailable
from ..handler.submitted_calls import parent_job
from ..parsing.tenants import SMALLEST_HASH, HashedTenant, with_stored_key
from ..schema.job_meta import parse_meta
from ..store.enqueue import NewJob
from .options import current_tenant


def choose_tenant(
    definition: JobDefinition, requested: int | None, arguments: Mapping[str, Any]
) -> int:
    """Return the requested tenant, or else that of ``tenant_by``, or else the default one.

    Raises:
        InvalidPayload: the argument that ``tenant_by`` names is not a tenant.
    """
    if requested is not None:
        tenant = requested
    elif definition.tenant_by is not None:
        tenant = tenant_of_arguments(definition, arguments)
    else:
        tenant = default_tenant()
    if tenant < SMALLEST_HASH or isinstance(tenant, HashedTenant):
        return tenant
    if (parent := parent_job()) and parent.tenant_id == tenant:
        # The id is a hash without its key, because it was inherited or passed as
        # using(tenant=context.tenant_id). The parent has the key.
        return with_stored_key(tenant, read_stored_tenant_key(parent._meta))
    return tenant


def default_tenant() -> int:
    """Return the current tenant, or else that of the enqueueing job, or else 0."""
    if tenant := current_tenant(get_settings().current_tenant):
        return tenant
    parent = parent_job()
    return 0 if parent is None else parent.tenant_id


def with_members_tenant(members: Sequence[NewJob], callback: NewJob) -> NewJob:
    """Give a batch's callback the tenant that all members have.

    Raises:
        PayloadNotStored: the storage for large arguments failed.
    """
    tenants = {member.tenant_id for member in members}
    if len(tenants) != 1:
        return callback
    tenant = tenants.pop()
    if tenant in {0, callback.tenant_id}:
        return callback
    keys = (read_stored_tenant_key(member.meta) for member in members)
    tenant_key = next((key for key in keys if key), None)
    meta = meta_with_key(callback.meta, tenant_key)
    try:
        payload = _reencrypt_payload(tenant, callback)
    except StorageUnavailable as error:
        raise PayloadNotStored(f"The batch was not enqueued. {error}") from error
    if meta is not None and payload != callback.payload:
        before = json.loads(callback.payload)
        meta = encode(meta_for_new_form(parse_meta(meta), before, json.loads(payload)))
    return replace(callback, tenant_id=tenant, meta=meta, payload=payload)


def _reencrypt_payload(tenant: int, job: NewJob) -> str:
    """Encrypt a job's secret arguments again, because their ciphertext names the tenant."""
    stored = json.loads(job.payload)
    arguments = read_files(stored)
    if not (names := encrypted_names(arguments)):
        return job.payload
    arguments = reencrypt_arguments(
        arguments, names, job_name=job.job_name, tenant_id=job.tenant_id, new_tenant_id=tenant
    )
    return encode(stored | write_files(arguments, referenced_files(stored)))
