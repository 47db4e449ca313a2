"""Cap the concurrency of one tenant, or remove its cap."""

from __future__ import annotations

from typing import Final

from django.db import transaction

from ...conf import get_connection
from ...exceptions import OperationError
from ...models import TenantConfig
from ...store.shards.ids import list_held_tenants
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import may_access_tenant
from .reasons import check_reason

CHANGE_TENANT: Final = "django_pgjobs.change_tenantconfig"
ADD_TENANT: Final = "django_pgjobs.add_tenantconfig"


def set_cap(actor: Actor, tenant_id: int, most: int | None, reason: str) -> None:
    """Let a tenant run ``most`` jobs at once on this shard. None removes its cap.

    Raises:
        OperationError: the actor can't access the tenant, or it is being moved to another shard.
    """
    require(actor, CHANGE_TENANT)
    check_reason(reason)
    if not may_access_tenant(actor, tenant_id):
        raise OperationError(f"You don't have access to tenant {tenant_id}.")
    connection = get_connection()
    with transaction.atomic(using=connection.alias):
        configs = TenantConfig.objects.using(connection.alias)
        # The row is locked first, so a move that began meanwhile is seen below.
        _config, is_new = configs.update_or_create(
            tenant_id=tenant_id, defaults={"max_concurrent_jobs": most}
        )
        if is_new:
            require(actor, ADD_TENANT)
        if tenant_id in list_held_tenants(connection):
            raise OperationError(f"Tenant {tenant_id} is on hold for a move between shards.")
        details = {"max_concurrent_jobs": str(most)}
        subject = str(tenant_id)
        record(
            actor, "change tenant", subject, tenants=[tenant_id], reason=reason, details=details
        )
