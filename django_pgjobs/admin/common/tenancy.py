"""Whether the pages mention tenants, and may edit one.

A site without tenants sees no tab, column or filter for them.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from django.db import DatabaseError
from django.db.models.functions import Now
from django.http import HttpRequest

from ...conf import get_connection, get_settings
from ...models import DatabaseState, TenantConfig
from ...store.maintenance.database_state import has_tenants
from ...store.shards.ids import list_held_tenants
from .timeouts import with_timeout

_REQUEST_ATTRIBUTE: Final = "_pgjobs_shows_tenants"

#: The maintenance process checks once a minute. An older answer means that it isn't running.
_TRUSTED_FOR: Final = timedelta(minutes=5)


def shows_tenants(request: HttpRequest) -> bool:
    """Return whether the settings, the request or the database have tenants. If in doubt, True."""
    if not hasattr(request, _REQUEST_ATTRIBUTE):
        setattr(
            request,
            _REQUEST_ATTRIBUTE,
            _is_configured() or _is_about_tenants(request) or _has_stored_tenants(),
        )
    return bool(getattr(request, _REQUEST_ATTRIBUTE))


def _is_configured() -> bool:
    values = get_settings()
    return any(
        (values.shards, values.operator_tenants, values.tenant_names, values.current_tenant)
    )


def _is_about_tenants(request: HttpRequest) -> bool:
    page = request.resolver_match.view_name if request.resolver_match else ""
    return "_tenantconfig_" in page or bool(request.GET.get("tenant"))


def _has_stored_tenants() -> bool:
    try:
        # After a timeout the answer is None, which counts as having tenants.
        return with_timeout(_read_has_tenants) is not False
    except DatabaseError:
        # The database may be a standby or down, and the pages that explain that have tabs too.
        return True


def _read_has_tenants() -> bool:
    recent = DatabaseState.objects.filter(read_at__gt=Now() - _TRUSTED_FOR)
    last_answer = recent.values_list("facts__has_tenants", flat=True).first()
    return has_tenants(get_connection()) if last_answer is None else bool(last_answer)


def is_being_moved(row: TenantConfig | None) -> bool:
    """Return whether the tenant is being moved to another shard.

    During a move, only the tenant's cap keeps its jobs from running.
    """
    if row is None or not get_settings().shards:
        return False
    return row.pk in list_held_tenants(get_connection())
