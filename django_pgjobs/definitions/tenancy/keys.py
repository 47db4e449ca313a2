"""Store a tenant's key with its jobs, and read it back.

A job has the key in its meta, so an enqueue needs no further statement, lock or privilege. Workers
carry it into the history, and it is moved, erased and deleted with the job.

A tenant's *key* is the UUID or string by which the project knows it. A job's ``tenant_id`` is only
a hash of that key, so the key has to be stored too. A ``HashedTenant`` is such an id that
remembers its key. The *model* is the project's tenant model, if ``TENANT_NAMES`` names one.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Any

from ...arguments.payloads import encode
from ...conf import get_settings
from ...exceptions import TenantKeyUnknown
from ...parsing.tenants import (
    HashedTenant,
    TenantKey,
    may_be_hash,
    stored_key,
    with_stored_key,
)
from ...schema.job_meta import TENANT_KEY, parse_meta, read_meta_entry
from ...store.connections.blocking import read_outside_event_loop
from .model import find_keys, find_name_source, is_model

if TYPE_CHECKING:
    from ..definition import JobDefinition


def key_to_store(tenant: int, job: JobDefinition | None) -> str | None:
    """Return the key for a job or its schedule. ``job`` is None in a process without its code.

    A string may be personal, such as an email address, so it isn't stored beside encrypted
    arguments. With ``tenant_by`` it is, because that argument isn't encrypted anyway.
    """
    is_text = isinstance(tenant, HashedTenant) and isinstance(tenant.key, str)
    return None if is_text and _hides_text_key(job) else stored_key(tenant)


def _hides_text_key(job: JobDefinition | None) -> bool:
    if job is None:
        return get_settings().uses_encryption
    encrypts = get_settings().encrypt if job.encrypt is None else job.encrypt
    return bool(encrypts) and job.tenant_by is None


def read_stored_tenant_key(meta: str | None) -> str | None:
    """Return the stored key in a job's JSON meta."""
    stored: str | None = read_meta_entry(meta, TENANT_KEY)
    return stored


def meta_with_key(meta: str | None, stored: str | None) -> str | None:
    """Return a job's JSON meta with this stored key, or without any."""
    entries = parse_meta(meta)
    if stored is None:
        entries.pop(TENANT_KEY, None)
    else:
        entries[TENANT_KEY] = stored
    return encode(entries) if entries else None


def resolve_tenant_key(tenant_id: int, stored: str | None) -> TenantKey | None:
    """Return the key that a job was enqueued with, or None if it has no tenant.

    Raises:
        TenantKeyUnknown: the id may be a hash, and neither the job nor the model has its key.
    """
    tenant = with_stored_key(tenant_id, stored)
    if isinstance(tenant, HashedTenant) and tenant.key is not None:
        return tenant.key
    if not may_be_hash(tenant_id):
        return tenant_id or None
    # The id is so large that it may be a hash, even if the job was enqueued with that very number:
    # the caller may have got it from tenant_number(). So ask the model first, if there is one.
    key: TenantKey | None = None
    if (model := _tenant_model()) is not None:
        keys = read_outside_event_loop(lambda: find_keys(model, [tenant_id], now=monotonic()))
        key = keys.get(tenant_id)
    elif not isinstance(tenant, HashedTenant):
        # The job has stored that its key is this integer.
        key = tenant_id
    if key is None:
        raise TenantKeyUnknown(
            f"The key of tenant {tenant_id} is unknown: that id may be the hash of a UUID or a "
            "string, and no key can be read from the job. If the tenant still exists, set "
            "PGJOBS['TENANT_NAMES'] to its model. If the id is what you passed, use tenant_id."
        )
    return key


def _tenant_model() -> Any:
    path = get_settings().tenant_names
    if path is None or not is_model(source := find_name_source(path)):
        return None
    return source
