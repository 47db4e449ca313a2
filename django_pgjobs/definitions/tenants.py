"""Tenant ids for projects that identify tenants by a string or a UUID."""

from __future__ import annotations

from hashlib import sha256
from uuid import UUID

from ..exceptions import InvalidOption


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
