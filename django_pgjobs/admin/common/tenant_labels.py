"""Show readable labels in place of the tenant ids in a text, such as a breaker's name.

A tenant is stored as a number. If a project identifies its tenants by a UUID or a string (the
tenant's *key*), that number is a hash, which means nothing to an operator. A *label* is the
tenant's name, or else its key.
"""

from __future__ import annotations

from collections.abc import Iterable

from django.http import HttpRequest

from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.access.tenants import tenant_scope
from ...operations.tenant_names import find_hashed_ids, replace_hashed_ids
from .base import may_see_payloads


def visible_tenant_labels(
    request: HttpRequest, texts: Iterable[str], others: Iterable[int] = ()
) -> dict[int, str]:
    """Return the labels that the user may see, for the tenants in ``texts`` and in ``others``."""
    tenants = find_hashed_ids(texts).union(others)
    if tenants and (own := tenant_scope(request.user)) is not None:
        # A user can write any number into a text, such as the name of a schedule.
        tenants &= own
    return read_tenant_labels(tenants, shows_payloads=may_see_payloads(request))


def label_tenants(request: HttpRequest, text: str) -> str:
    """Return one text with its tenants' labels. A text without a hash costs no query."""
    return replace_hashed_ids(text, visible_tenant_labels(request, [text]))
