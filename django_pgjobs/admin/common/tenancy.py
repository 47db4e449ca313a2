"""Tenants on the pages: whether they are mentioned, how they are labeled, and when one is locked.

A site without tenants sees no tab, column or filter for them.

A tenant is stored as a number. If a project identifies its tenants by a UUID or a string (the
tenant's *key*), that number is a hash, which means nothing to an operator. So a text such as a
breaker's name is shown with the tenant's *label* in its place: its name, or else its key.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import timedelta
from typing import Any, Final

from django.db import DatabaseError
from django.db.models.functions import Now
from django.http import HttpRequest

from ...conf import get_connection, get_settings
from ...models import DatabaseState, TenantConfig
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.access.tenants import tenant_scope
from ...operations.tenant_names import find_hashed_ids, format_tenant, replace_hashed_ids
from ...store.maintenance.database_state import has_tenants
from ...store.shards.ids import list_held_tenants
from .base import may_see_payloads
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


def visible_tenant_labels(
    request: HttpRequest, texts: Iterable[str], others: Iterable[int] = ()
) -> dict[int, str]:
    """Return the labels that the user may see, for the tenants in ``texts`` and in ``others``."""
    tenants = find_hashed_ids(texts).union(others)
    if tenants and (own := tenant_scope(request.user)) is not None:
        # A user can write any number into a text, such as the name of a schedule.
        tenants &= own
    return read_tenant_labels(tenants, shows_payloads=may_see_payloads(request))


def name_tenants(request: HttpRequest, rows: Collection[Any]) -> None:
    """Have ``str()`` of quotas or tenants' settings name the tenant. Don't log them afterward."""
    names = visible_tenant_labels(request, (), (row.tenant_id for row in rows if row.tenant_id))
    for row in rows:
        row._tenant_name = format_tenant(row.tenant_id or 0, names)  # noqa: SLF001


def label_tenants(request: HttpRequest, text: str) -> str:
    """Return one text with its tenants' labels. A text without a hash costs no query."""
    return replace_hashed_ids(text, visible_tenant_labels(request, [text]))
