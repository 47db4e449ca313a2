"""Tenant scope: which tenants' jobs an operator may view and change.

``PGJOBS["OPERATOR_TENANTS"]`` names a function that takes a user and returns tenant ids, or None
for all tenants. The id 0 stands for jobs without a tenant. Without the setting, no one is limited.

An admin page enforces the scope like this:

- It gets rows from ``page.get_queryset(request)``, never from ``Model.objects``.
- It checks permissions with ``actors.has_permission(request.user, permission)``, never with
  ``has_perm``. A limited user has no access to what all tenants share: queues, workers, limits and
  breakers.
- It passes ``tenants=tenant_scope(request.user)`` to queries for statistics. A figure that can't
  be broken down by tenant is hidden from limited users.
- It changes jobs through ``operations``, which treats other tenants' jobs as nonexistent.

``tests/admin/test_tenants.py`` checks that other tenants' jobs make no difference to any page.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, TypeVar

from django.db import models

from ...conf import find_function, get_settings
from ...definitions.tenancy.arguments import tenant_of_arguments
from ...parsing.tenants import plain_tenant
from .system_actors import SystemActor

if TYPE_CHECKING:
    from ...definitions.definition import JobDefinition
    from .actors import Actor

Rows = TypeVar("Rows", bound=models.QuerySet[Any])

#: Cached on the user, as Django caches permissions, because one page checks many times.
_CACHE: Final = "_pgjobs_tenants"


def tenant_scope(actor: Actor) -> frozenset[int] | None:
    """Return the tenants that the actor is limited to, or None if they can access all.

    Raises:
        ImproperlyConfigured: ``PGJOBS["OPERATOR_TENANTS"]`` doesn't name a function.
    """
    if isinstance(actor, SystemActor):
        return actor.tenants
    path = get_settings().operator_tenants
    if actor is None or path is None:
        return None
    if not hasattr(actor, _CACHE):
        tenant_ids = find_function("OPERATOR_TENANTS", path)(actor)
        scope = None if tenant_ids is None else frozenset(map(plain_tenant, tenant_ids))
        setattr(actor, _CACHE, scope)
    tenants: frozenset[int] | None = getattr(actor, _CACHE)
    return tenants


def may_access_tenant(actor: Actor, tenant_id: int | None) -> bool:
    """Return whether the actor may change a tenant's data. None means data shared by all."""
    tenants = tenant_scope(actor)
    return tenants is None or tenant_id in tenants


def find_forbidden_tenant(
    actor: Actor, definition: JobDefinition, arguments: Mapping[str, Any]
) -> int | None:
    """Return the tenant that the ``tenant_by`` argument names, if the actor can't access it.

    The handler works on that tenant's data, even if the job is stored with another tenant id. So
    checking only the job's tenant would let a limited user run a job for any tenant.

    Raises:
        InvalidPayload: the actor is limited, and the argument can't be a tenant.
    """
    if tenant_scope(actor) is None:
        return None
    tenant = tenant_of_arguments(definition, arguments)
    return None if tenant == 0 or may_access_tenant(actor, tenant) else tenant


def filter_by_tenants(rows: Rows, tenants: frozenset[int] | None) -> Rows:
    """Filter ``rows`` by ``tenants``, unless that is None."""
    return rows if tenants is None else rows.filter(tenant_id__in=sorted(tenants))
