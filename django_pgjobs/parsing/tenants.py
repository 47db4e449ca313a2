"""Tenant ids, from the UUIDs, model instances and strings by which projects identify tenants."""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Any, Final, TypeAlias
from uuid import UUID

from django.db.models import Model

from ..exceptions import InvalidOption
from . import parse_integer, plain, short_repr

Tenant: TypeAlias = int | UUID | Model
UUID_TEXT: Final = r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"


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
    return int.from_bytes(digest[:8]) >> 1 or 1


def plain_tenant(value: Any) -> Any:
    """Return the id of a UUID or a model instance. Other values are left to validation."""
    if isinstance(value, Model) and value.pk is not None:
        # Until the instance is loaded again, its key is whatever was assigned, such as "7".
        key = value._meta.pk.to_python(value.pk)
        return tenant_number(plain(key)) if isinstance(key, str) else plain_tenant(key)
    return tenant_number(value) if isinstance(value, UUID) else plain(value)


def tenant_problems(tenant: object) -> list[str]:
    """Return why the result of ``plain_tenant`` is not an id."""
    # Excludes the smallest bigint, as priorities do.
    if type(tenant) is int and abs(tenant) < 2**63:
        return []
    return [
        "tenant must be a whole number of at most 63 bits, a UUID or a saved model instance, not "
        f"{short_repr(tenant)}. Use tenant_number() to convert a string."
    ]


def parse_tenant(text: str) -> int:
    """Read a tenant's id or UUID."""
    is_uuid = re.fullmatch(UUID_TEXT, text)
    return tenant_number(UUID(text)) if is_uuid else parse_integer(text.removeprefix("#"))
