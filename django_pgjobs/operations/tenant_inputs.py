"""Read the tenant that an operation applies to."""

from __future__ import annotations

from ..exceptions import OperationError
from ..parsing import ParseError, plain
from ..parsing.tenants import Tenant, tenant_id_with_key, tenant_problems, with_entered_key
from .access.actors import Actor
from .access.tenants import may_access_tenant, tenant_scope
from .typed_tenants import find_tenant_by_key, read_tenant


def resolve_tenant(actor: Actor, tenant: Tenant) -> int:
    """Return a tenant's id, which remembers its key if that was given.

    Text is read as the commands read it: as an id, a UUID, a name or a known string key.

    Raises:
        OperationError: it isn't a tenant, is ambiguous, or is outside the actor's scope.
    """
    if isinstance(tenant, str):
        tenant_id = _read_text(plain(tenant), tenant_scope(actor))
    else:
        tenant_id = tenant_id_with_key(tenant)
    if problems := tenant_problems(tenant_id):
        raise OperationError(problems[0])
    if not may_access_tenant(actor, tenant_id):
        raise OperationError(f"You don't have access to tenant {tenant_id}.")
    return tenant_id


def _read_text(text: str, among: frozenset[int] | None) -> int:
    try:
        tenant_id = read_tenant(text, among)
    except ParseError as error:
        raise OperationError(str(error)) from None
    # Everywhere else in Python, a string is a key. So a name must not silently win over one.
    if not text.isdecimal() and find_tenant_by_key(text, among) not in {None, tenant_id}:
        raise OperationError(
            f"{text!r} is the name of tenant {tenant_id}, and the key of another. "
            f"Pass that id, or 'text:{text}' for the key."
        )
    return with_entered_key(tenant_id, text)
