"""Tenant scope: which tenants' jobs an operator may see and change.

``PGJOBS["OPERATOR_TENANTS"]`` names a function that takes a user and returns the ids of tenants,
or None for all; 0 stands for jobs without a tenant. Where it is not set, nobody is limited.

How a page obeys it:

- Rows come from ``page.get_queryset(request)``, never from ``Model.objects``.
- A right is asked for by ``may(request.user, permission)`` (in ``actors``), never by ``has_perm``.
  Whoever is limited has no right to what all tenants share: queues, workers, limits, breakers.
- Figures of a statement take ``tenants=tenants_of(request.user)``. One that cannot be told by
  tenant is left out where that is not None.
- Acts go through ``administration``, which passes over jobs of others as if there were none.

``tests/admin/test_tenants.py`` opens every page of the admin with and without jobs of others, and
compares.
"""

from __future__ import annotations

from typing import Any, Final, TypeVar

from django.db import models

from ..conf import find_function, get_settings
from .system_actors import SystemActor

Rows = TypeVar("Rows", bound=models.QuerySet[Any])


#: Kept with the user, as Django keeps permissions: a page asks many times.
_CACHE: Final = "_pgjobs_tenants"


def tenants_of(actor: Any) -> frozenset[int] | None:
    """Return the tenants that a user is limited to; None for no limit.

    Args:
        actor: a user, or None for code that runs with the project's own rights.

    Raises:
        ImproperlyConfigured: the setting names no function.
    """
    if isinstance(actor, SystemActor):
        return actor.tenants
    path = get_settings().operator_tenants
    if actor is None or path is None:
        return None
    if not hasattr(actor, _CACHE):
        found = find_function("OPERATOR_TENANTS", path)(actor)
        setattr(actor, _CACHE, None if found is None else frozenset(found))
    tenants: frozenset[int] | None = getattr(actor, _CACHE)
    return tenants


def is_own(actor: Any, tenant_id: int | None) -> bool:
    """Return whether a user may change what belongs to a tenant; None: what all of them share."""
    tenants = tenants_of(actor)
    return tenants is None or tenant_id in tenants


def within(rows: Rows, tenants: frozenset[int] | None) -> Rows:
    """Return those of ``rows`` that belong to ``tenants``; all of them for None."""
    return rows if tenants is None else rows.filter(tenant_id__in=sorted(tenants))
