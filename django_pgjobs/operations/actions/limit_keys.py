"""Override a limit for one tenant or key.

A limit that is declared with ``by`` or ``per_tenant`` is counted separately for each *key*: the
tenant, the values of the ``by`` arguments, or both, joined with commas. Jobs wait at a gate whose
name ends in ``name/key``. An override is stored under such a gate name, and one for a tenant also
applies to the longer keys that start with that tenant.

For example, take a limit with ``per_tenant=True`` and ``by="host"``. An override for a tenant
applies to each of that tenant's hosts, and one for a tenant and a host to that host alone.

In this module, ``...`` stands for an argument that wasn't given.
"""

from __future__ import annotations

from typing import Any

from django.db import connections, transaction
from django.db.models import Q, QuerySet

from ...conf import get_connection
from ...definitions.gates.keys import encoded_argument, shared_key, split_key
from ...definitions.gates.limits import Limit
from ...definitions.registry import registry
from ...exceptions import InvalidPayload, OperationError
from ...models.internal import LimitOverride, LimitUse
from ...parsing.suggestions import suggest
from ...parsing.tenants import plain_tenant, tenant_problems
from ...producer.gates.after_commit import unblock_after_commit
from ...producer.gates.unblocking import GATES_AT_MOST
from ...schema.gate_names import EXHAUSTED, LIMIT
from ...store.gates.overrides import may_override_keys
from ...store.gates.unblocking import list_blocked_gates
from ..access.actors import Actor, require
from ..access.audit import record
from ..all_shards import on_all_shards
from .limits import CHANGE_LIMIT, read_numbers, store_declared_limit
from .reasons import check_reason


def find_limit_declarations(name: str) -> list[Limit]:
    """Return each job's declaration of a limit. They can differ in ``by`` and ``per_tenant``."""
    return [limit for job in registry for limit in job.limits if limit.name == name]


def stored_key(limit: Limit | str, *, tenant: Any = ..., key: Any = ...) -> str:
    """Return the key that workers derive for a tenant, for the values of ``by``, or for both.

    Raises:
        OperationError: no job of the limit can have such a key.
    """
    tenant_id = None
    if tenant is not ...:
        tenant_id = plain_tenant(tenant)
        if problems := tenant_problems(tenant_id):
            raise OperationError(problems[0])
    declarations = [limit] if isinstance(limit, Limit) else find_limit_declarations(limit)
    if not declarations:
        limit_names = sorted(declared.name for declared in registry.limits())
        suggestion = suggest(str(limit), limit_names)
        raise OperationError(f"No job in this process declares the limit {limit!r}. {suggestion}")
    for declared in declarations:
        if not _explain_mismatch(declared, tenant_id, key):
            arguments = _encode_key(declared, key)
            return shared_key(arguments, list(arguments), tenant_id=tenant_id)
    first = declarations[0]
    raise OperationError(f"The limit {first.name!r} {_explain_mismatch(first, tenant_id, key)}")


def _explain_mismatch(limit: Limit, tenant_id: int | None, key: Any) -> str | None:
    """Explain why an override would apply to none of a limit's jobs."""
    if tenant_id is not None and not limit.per_tenant:
        return "is shared by all tenants. Declare it with per_tenant=True to override it for one."
    if key is ...:
        return None
    if not limit.by:
        return "has no keys, because it is declared without by."
    if tenant_id is None and limit.per_tenant:
        return "is counted per tenant, so a key also needs its tenant."
    if len(limit.by) > 1 and not (isinstance(key, tuple) and len(key) == len(limit.by)):
        return f"needs a tuple as its key, with the values of {', '.join(limit.by)}."
    return None


def _encode_key(limit: Limit, key: Any) -> dict[str, Any]:
    if key is ...:
        return {}
    values = key if len(limit.by) > 1 else (key,)
    try:
        return {
            name: encoded_argument(value, name)
            for name, value in zip(limit.by, values, strict=True)
        }
    except InvalidPayload as error:
        raise OperationError(f"No job can have this key. {error}") from None


@on_all_shards
def override_key(
    actor: Actor, name: str, key: str, reason: str, *, resume: bool = False, **numbers: int | None
) -> None:
    """Like ``override_limit``, for one ``stored_key``. None removes that number's override.

    Every shard gets it, because a tenant's jobs in a pinned queue are not on the tenant's shard.
    """
    require(actor, CHANGE_LIMIT)
    check_reason(reason)
    numbers = read_numbers(numbers)
    connection = get_connection()
    _require_override_privilege(connection.alias)
    subject = f"{name}/{key}"
    gate = LIMIT + subject
    details = {option: str(number) for option, number in numbers.items()}
    with transaction.atomic(using=connection.alias):
        store_declared_limit(name)
        overrides = LimitOverride.objects.using(connection.alias)
        overrides.update_or_create(gate=gate, defaults=numbers)
        # If neither number is overridden anymore, the row isn't needed.
        overrides.filter(gate=gate, concurrency=None, per_period=None).delete()
        if resume:
            # Delete the rows that record a LimitExhausted, for this key and the longer ones.
            exhausted = EXHAUSTED + subject
            is_exhaustion = Q(gate=exhausted) | Q(gate__startswith=f"{exhausted},")
            LimitUse.objects.using(connection.alias).filter(is_exhaustion).delete()
            details["resume"] = "True"
        tenant_id, _arguments = split_key(key)
        tenants = None if tenant_id is None else [tenant_id]
        record(actor, "change limit", subject, tenants=tenants, reason=reason, details=details)
        _unblock_key(gate)


def _unblock_key(gate: str) -> None:
    """Unblock the jobs at a gate, and at the gates whose keys start with its key.

    This handles at most ``GATES_AT_MOST`` of those. The maintenance process finds any others.
    """
    prefix = f"{gate},"
    following = list_blocked_gates(get_connection(), after=prefix, limit=GATES_AT_MOST)
    unblock_after_commit([gate, *(other for other in following if other.startswith(prefix))])


def _require_override_privilege(alias: str) -> None:
    if not may_override_keys(connections[alias]):
        raise OperationError(
            f"This database role can't override a limit for one tenant or key on {alias!r}. That "
            "takes the role of pgjobs_roles --admin. If this is that role, run migrate, and then "
            "the script from pgjobs_roles again."
        )


def copy_overrides(tenant_id: int, *, source: str, target: str) -> None:
    """Copy a tenant's overrides to another shard, which lacks them if it was added later."""
    if not may_override_keys(connections[source]):
        return
    for override in overrides_of_tenant(tenant_id, source):
        override.save(using=target)


def overrides_of_tenant(tenant_id: int, alias: str) -> QuerySet[LimitOverride]:
    """Return a tenant's overrides of all limits on a shard."""
    key = shared_key({}, (), tenant_id=tenant_id)
    # After the limit's name and a slash, the gate has the tenant, alone or followed by arguments.
    return LimitOverride.objects.using(alias).filter(gate__regex=f"^[^/]*/{key}(,|$)")
