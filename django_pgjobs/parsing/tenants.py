"""Tenant ids, from the UUIDs, model instances and strings by which projects identify tenants.

A tenant's *key* is the value by which the project knows it. Its *id* is the number that jobs
store. An integer key is its own id. A UUID or a string is hashed, which can't be reversed, so the
key is also stored as text (the *stored key*) for code that asks for a job's tenant.
"""

from __future__ import annotations

import re
from contextlib import suppress
from hashlib import sha256
from typing import Any, Final, Self, TypeAlias
from uuid import UUID

from django.db.models import Model

from ..exceptions import InvalidOption
from . import parse_integer, plain, short_repr

Tenant: TypeAlias = int | UUID | str | Model
TenantKey: TypeAlias = int | UUID | str
UUID_TEXT: Final = r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"

#: Only one key in ten million has a smaller hash.
SMALLEST_HASH: Final = 10**12

_UNSTORABLE: Final = r"[\x00\ud800-\udfff]"


class HashedTenant(int):
    """A tenant's id that remembers the key from which it was hashed, until that is stored.

    ``key`` is None for a stored id that may be a hash, so that it isn't taken for an integer key.

    Don't test it with ``in range(…)``, which compares a subclass of int with every member.
    """

    key: str | UUID | None = None

    @classmethod
    def of(cls, key: str | UUID) -> Self:
        """Hash a key."""
        tenant = cls(tenant_number(key))
        tenant.key = key
        return tenant


def tenant_number(key: str | UUID) -> int:
    """Convert a key, such as a UUID or a schema name, to an id for ``using(tenant=…)``.

    The id is a positive 63-bit hash that is the same in every process. With a million tenants,
    the chance of any collision is about one in ten million.

    Raises:
        InvalidOption: the key is empty, or is not a string or a UUID.
    """
    if not isinstance(key, str | UUID) or not str(key):
        raise InvalidOption(f"A tenant key must be a non-empty string or a UUID, not {key!r}.")
    digest = sha256(str(key).encode("utf-8", "surrogatepass")).digest()
    # Keep 63 bits, so that it fits a bigint. 0 is taken, because it means no tenant.
    return (int.from_bytes(digest[:8]) >> 1) or 1


def plain_tenant(value: Any) -> Any:
    """Return the id of a UUID, a string or a model instance. Others are left to validation."""
    return plain(tenant_id_with_key(value))


def tenant_id_with_key(value: Any) -> Any:
    """Like ``plain_tenant``, but an id that is a hash keeps its key."""
    if type(value) is HashedTenant:
        return value
    if isinstance(value, Model) and value.pk is not None:
        # Until the instance is loaded again, its ``pk`` is whatever was assigned, such as "7".
        key = value._meta.pk.to_python(value.pk)
        return HashedTenant.of(plain(key)) if isinstance(key, str) else tenant_id_with_key(key)
    if isinstance(value, UUID):
        return HashedTenant.of(value)
    value = plain(value)
    return hash_text_key(value) if isinstance(value, str) and _is_unambiguous(value) else value


def hash_text_key(text: str) -> HashedTenant:
    """Return the tenant of a string key. A UUID is the same tenant as its text, in either case."""
    return HashedTenant.of(UUID(text) if re.fullmatch(UUID_TEXT, text) else text)


def _is_unambiguous(text: str) -> bool:
    """Return whether a string can be hashed without doubt about which tenant it means.

    Text such as "7" can't: it may mean the integer key 7, or a string key, which is hashed. If a
    job takes its tenant from an argument (``tenant_by``), that depends on the parameter's type.
    The same goes for a UUID that isn't in its standard form.
    """
    if re.fullmatch(UUID_TEXT, text):
        return True
    for kind in (int, UUID):
        with suppress(ValueError):
            kind(text)
            return False
    return bool(text.strip())


def may_be_hash(tenant: object) -> bool:
    """Return whether an id is as large as the results of ``tenant_number``."""
    return isinstance(tenant, int) and tenant >= SMALLEST_HASH


def stored_key(tenant: int | None) -> str | None:
    """Return a tenant's key with its type, as in "text:acme". None if there is none to store.

    An integer is stored only if it could be taken for a hash, and has no prefix.
    """
    if not isinstance(tenant, HashedTenant):
        # Not hashed, so the id is its own key.
        return str(tenant) if may_be_hash(tenant) else None
    if tenant.key is None:
        return None
    if isinstance(tenant.key, UUID):
        return f"uuid:{tenant.key}"
    return None if re.search(_UNSTORABLE, tenant.key) else f"text:{tenant.key}"


def with_stored_key(tenant_id: int, stored: object) -> int:
    """Reverse ``stored_key``. Another tenant's key, as after an edit of the row, is ignored."""
    # An integer key is stored as its digits, and is the id itself.
    if stored == str(tenant_id):
        return tenant_id
    kind, _, text = str(stored).partition(":")
    if not text or tenant_number(text) != tenant_id:
        return mark_key_unknown(tenant_id)
    is_uuid = kind == "uuid" and re.fullmatch(UUID_TEXT, text)
    return HashedTenant.of(UUID(text) if is_uuid else text)


def mark_key_unknown(tenant_id: int) -> int:
    """Mark an id that was looked up, not passed, so that a hash is never stored as its own key."""
    return HashedTenant(tenant_id) if may_be_hash(tenant_id) else tenant_id


def with_entered_key(tenant_id: int, text: str) -> int:
    """Give an id its key, if the text that it was read from is its number or its UUID."""
    if isinstance(tenant_id, HashedTenant) and tenant_id.key is not None:
        return tenant_id
    text = text.strip().lower()
    return with_stored_key(tenant_id, text if text.isdigit() else f"uuid:{text}")


def tenant_problems(tenant: object) -> list[str]:
    """Return why the result of ``plain_tenant`` or ``tenant_id_with_key`` is not an id."""
    # The smallest bigint is excluded, like the smallest smallint for priorities.
    if type(tenant) is HashedTenant or (type(tenant) is int and abs(tenant) < 2**63):
        return []
    problem = (
        "tenant must be a whole number of at most 63 bits, a UUID, a non-blank string or a saved "
        f"model instance, not {short_repr(tenant)}."
    )
    if isinstance(tenant, str) and tenant.strip():
        problem += (
            " As a string, it is another tenant than as a number or a UUID. Say which you mean, "
            "with tenant_number(), int() or UUID()."
        )
    return [problem]


def parse_tenant(text: str) -> int:
    """Read a tenant's id or UUID."""
    is_uuid = re.fullmatch(UUID_TEXT, text)
    return tenant_number(UUID(text)) if is_uuid else parse_integer(text.removeprefix("#"))
