"""Pause, resume, cap and weight one tenant.

A pause is stored as a cap of 0, which is all that a claim checks. A trigger keeps the real cap in
``cap_after_pause`` meanwhile, and clears that and ``paused_until`` when any writer lifts the 0.

Each operation applies to every shard that may run the tenant's jobs.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Final

from django.db import transaction

from ...conf import get_connection, get_settings, get_shards
from ...exceptions import OperationError
from ...models import ActiveJob, AuditEntry, TenantConfig
from ...parsing import plain, short_repr
from ...parsing.tenants import Tenant
from ...shards import ask_each, shard_of_tenant
from ...store.shards.ids import list_held_tenants
from ..access.actors import Actor, require
from ..access.audit import record
from ..tenant_inputs import resolve_tenant
from .queues import check_until
from .reasons import check_reason

CHANGE_TENANT: Final = "django_pgjobs.change_tenantconfig"
ADD_TENANT: Final = "django_pgjobs.add_tenantconfig"

#: The largest cap and weight that the table accepts.
LARGEST_CAP: Final = 2**31 - 1
LARGEST_WEIGHT: Final = 1000

#: The audit log's detail of an erasure's pause: the end of an operator's pause, or "" for none.
EARLIER_END: Final = "before_erasure"


def pause_tenant(
    actor: Actor, tenant: Tenant, *, reason: str = "", until: datetime | None = None
) -> bool:
    """Stop starting a tenant's jobs. Return False if it was already paused for that long.

    A second pause can extend the first, but never shortens it.

    Raises:
        PermissionRequired: the actor may not change tenants.
        OperationError: a value is invalid, or the tenant is being moved to another shard.
    """
    tenant_id = _check(actor, tenant, reason)
    check_until(until)

    def pause() -> bool:
        with editing_settings(actor, tenant_id) as config:
            details = {} if until is None else {"until": until.isoformat()}
            end = read_end_after_erasure(tenant_id) if config.is_paused else None
            if end is not None:
                # The erasure's pause has no end. Tell the erasure what to leave behind.
                if end and not _ends_before(datetime.fromisoformat(end), until):
                    return False
                if until is not None:
                    details[EARLIER_END] = until.isoformat()
            elif config.is_paused and not _ends_before(config.paused_until, until):
                return False
            else:
                config.max_concurrent_jobs = 0
                config.paused_until = until
                config.save(update_fields=["max_concurrent_jobs", "paused_until"])
            record_for_tenant(actor, "pause tenant", tenant_id, reason, details)
        return True

    return any(ask_each(lambda: is_on_shard(tenant_id) and pause()).values())


def read_end_after_erasure(tenant_id: int) -> str | None:
    """Return the ``EARLIER_END`` of a tenant's pause, or None unless an erasure is to lift it."""
    entries = AuditEntry.objects.filter(subject=str(tenant_id), act__endswith=" tenant")
    last = entries.order_by("pk").last()
    return None if last is None else last.details.get(EARLIER_END)


def _ends_before(end: datetime | None, other: datetime | None) -> bool:
    """Compare the ends of two pauses. None means never."""
    return end is not None and (other is None or end < other)


def resume_tenant(actor: Actor, tenant: Tenant, *, reason: str = "") -> bool:
    """End a tenant's pause, and restore its cap. Return False if it wasn't paused."""
    tenant_id = _check(actor, tenant, reason)

    def resume() -> bool:
        with transaction.atomic(using=get_connection().alias):
            config = lock_settings(tenant_id)
            if config is None or not config.is_paused:
                return False
            config.max_concurrent_jobs = config.cap_after_pause
            config.save(update_fields=["max_concurrent_jobs"])
            record_for_tenant(actor, "resume tenant", tenant_id, reason, {})
        return True

    return any(ask_each(resume).values())


def change_tenant(
    actor: Actor, tenant: Tenant, *, reason: str = "", **numbers: int | None
) -> None:
    """Set a tenant's ``cap``, its ``weight`` or both. None restores the default.

    A cap of 0 pauses the tenant. No other cap ends a pause: it applies afterward.
    """
    tenant_id = _check(actor, tenant, reason)
    if not numbers:
        raise OperationError("Specify the new cap, the new weight, or both.")
    values: dict[str, int | None] = {}
    if "cap" in numbers:
        values["max_concurrent_jobs"] = _read_number("cap", numbers["cap"], 0, LARGEST_CAP)
    if "weight" in numbers:
        weight = _read_number("weight", numbers["weight"], 1, LARGEST_WEIGHT)
        values["quota_weight"] = weight or get_settings().default_quota_weight

    def change() -> None:
        with editing_settings(actor, tenant_id) as config:
            TenantConfig.objects.filter(pk=tenant_id).update(**config.columns_for(values))
            details = {name: str(value) for name, value in values.items()}
            record_for_tenant(actor, "change tenant", tenant_id, reason, details)

    ask_each(lambda: change() if is_on_shard(tenant_id) else None)


def _read_number(name: str, value: object, least: int, most: int) -> int | None:
    number = plain(value)
    if number is None or (type(number) is int and least <= number <= most):
        return number
    raise OperationError(
        f"The {name} must be a whole number from {least} to {most:,}, not {short_repr(value)}."
    )


def _check(actor: Actor, tenant: Tenant, reason: str) -> int:
    require(actor, CHANGE_TENANT)
    check_reason(reason)
    return int(resolve_tenant(actor, tenant))


def is_on_shard(tenant_id: int) -> bool:
    """Return whether the current shard gets a tenant's jobs, or still has its jobs or settings.

    The other shards get no settings, because a move there would keep those instead of its own.
    """
    alias = get_connection().alias
    # A shard with its own queues gets the jobs of every tenant in those queues.
    if alias == shard_of_tenant(tenant_id) or get_shards()[alias].queues:
        return True
    models = (TenantConfig, ActiveJob)
    return any(model.objects.filter(tenant_id=tenant_id).exists() for model in models)


@contextmanager
def editing_settings(actor: Actor, tenant_id: int) -> Iterator[TenantConfig]:
    """Lock a tenant's settings in a transaction, after adding them if it has none."""
    with transaction.atomic(using=get_connection().alias):
        while (config := lock_settings(tenant_id)) is None:
            require(actor, ADD_TENANT)
            new = TenantConfig(tenant_id, quota_weight=get_settings().default_quota_weight)
            TenantConfig.objects.bulk_create([new], ignore_conflicts=True)
        yield config


def lock_settings(tenant_id: int) -> TenantConfig | None:
    """Lock and return a tenant's settings, or raise OperationError if it is being moved."""
    config: TenantConfig | None = (
        TenantConfig.objects.select_for_update().filter(pk=tenant_id).first()
    )
    connection = get_connection()
    # The row is locked first, so a move that began meanwhile is seen here.
    if tenant_id in list_held_tenants(connection):
        raise OperationError(f"Tenant {tenant_id} is on hold for a move between shards.")
    return config


def record_for_tenant(
    actor: Actor, action: str, tenant_id: int, reason: str, details: dict[str, str]
) -> None:
    """Write the audit log entry of an action on a tenant."""
    record(actor, action, str(tenant_id), tenants=[tenant_id], reason=reason, details=details)
