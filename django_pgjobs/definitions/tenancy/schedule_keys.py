"""Store a tenant's key with its schedules.

The column is not a field of the model. Otherwise the model's queries would fail until ``migrate``
has added it, as in a project's data migration that creates a schedule.

The *key* is the UUID or string of which the tenant's id is a hash. See keys.py.
"""

from __future__ import annotations

from typing import Any

from django.db import connections

from ...parsing.tenants import stored_key
from ...store.schedules import may_set_tenant_key, set_tenant_key
from ..registry import registry
from .keys import key_to_store


def keep_schedule_key(alias: str, name: str, tenant: int, job_name: str) -> None:
    """Store a tenant's key with its schedule, which passes it on to its jobs."""
    if stored_key(tenant) is None:
        return
    connection = connections[alias]
    stored = key_to_store(tenant, registry.find(job_name))
    if stored and may_set_tenant_key(connection):
        set_tenant_key(connection, name=name, tenant_id=int(tenant), key=stored)


def keep_key_on_save(
    *, instance: Any, using: str, created: bool, raw: bool, **kwargs: Any
) -> None:
    """Store the key that was assigned to a schedule's ``tenant_id``. Receives ``post_save``."""
    tenant = getattr(instance, "_hashed_tenant", None)
    if tenant is not None and tenant == instance.tenant_id:
        keep_schedule_key(using, instance.name, tenant, instance.job_name)
    elif created and not raw:
        # The id in a fixture or in an existing row may be a hash.
        keep_schedule_key(using, instance.name, instance.tenant_id, instance.job_name)
