"""Pause a tenant on the current shard while it is erased, so that no job or hook of it starts.

An erasure may take several runs. The audit log tells the last one whether the pause is its own.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from django.db import transaction

from ...conf import get_connection
from ...models import AuditEntry
from ..access.actors import Actor
from .tenant_caps import editing_settings, lock_settings, record_for_tenant

#: The detail of the pause's entry: the end of the pause that it replaced, or "" for none.
_EARLIER_END: Final = "before_erasure"


def pause_for_erasure(actor: Actor, tenant_id: int, reason: str) -> None:
    """Pause a tenant without an end. The permission to erase it covers this."""
    with editing_settings(None, tenant_id) as config:
        if config.is_paused and config.paused_until is None:
            return
        details = {_EARLIER_END: config.paused_until.isoformat() if config.paused_until else ""}
        config.max_concurrent_jobs = 0
        config.paused_until = None
        config.save(update_fields=["max_concurrent_jobs", "paused_until"])
        record_for_tenant(actor, "pause tenant", tenant_id, reason, details)


def end_erasure_pause(actor: Actor, tenant_id: int, reason: str) -> None:
    """Undo ``pause_for_erasure``, unless an operator has changed the tenant since."""
    entries = AuditEntry.objects.filter(subject=str(tenant_id), act__endswith=" tenant")
    last = entries.order_by("pk").last()
    if last is None or _EARLIER_END not in last.details:
        return
    with transaction.atomic(using=get_connection().alias):
        config = lock_settings(tenant_id)
        if config is None or not config.is_paused:
            return
        if end := last.details[_EARLIER_END]:
            config.paused_until = datetime.fromisoformat(end)
            config.save(update_fields=["paused_until"])
            record_for_tenant(actor, "pause tenant", tenant_id, reason, {"until": end})
        else:
            config.max_concurrent_jobs = config.cap_after_pause
            config.save(update_fields=["max_concurrent_jobs"])
            record_for_tenant(actor, "resume tenant", tenant_id, reason, {})
