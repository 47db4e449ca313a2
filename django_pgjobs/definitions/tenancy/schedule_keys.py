"""Store a tenant's key with its schedules.

A tenant that is identified by a UUID or a string, its *key*, gets a hash of that key as its id.
In memory, such an id is a ``HashedTenant``: an int that also carries the key. An integer tenant is
its own key, which is stored only if the integer could be mistaken for a hash. See keys.py.

The key's column is not a field of the public model ``CronSchedule``.
"""

from __future__ import annotations

from typing import Any

from django.db import connections

from ...parsing.tenants import stored_key
from ...store import schedules
from ..registry import registry
from .keys import key_to_store


def keep_schedule_key(alias: str, name: str, tenant: int, job_name: str) -> None:
    """Store a tenant's key with its schedule, which passes it on to its jobs."""
    # stored_key() formats the key for the column. None means that there is nothing to store.
    if stored_key(tenant) is None:
        return
    # The same text, unless the job encrypts its arguments and the key may be personal data.
    if key := key_to_store(tenant, registry.find(job_name)):
        schedules.set_tenant_key(connections[alias], name=name, tenant_id=int(tenant), key=key)


def keep_key_on_save(
    *, instance: Any, using: str, created: bool, raw: bool, **kwargs: Any
) -> None:
    """Store the key that was assigned to a schedule's ``tenant_id``. Receives ``post_save``."""
    # The field keeps a plain int, and puts the last HashedTenant assigned to it here (fields.py).
    tenant = getattr(instance, "_hashed_tenant", None)
    if tenant is not None and tenant == instance.tenant_id:
        keep_schedule_key(using, instance.name, tenant, instance.job_name)
    elif created and not raw:
        # A plain integer was assigned, so it is its own key. Don't assume that for a fixture (raw)
        # or an existing row: their id may be a hash that was loaded without its key.
        keep_schedule_key(using, instance.name, instance.tenant_id, instance.job_name)
