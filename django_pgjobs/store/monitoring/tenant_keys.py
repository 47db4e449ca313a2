"""The keys that hashed tenant ids stand for, as stored with jobs and schedules."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class StoredKey:
    """A tenant's key with its type, such as ``text:acme``. None if the row has no key."""

    tenant_id: int
    stored: str | None


def read_keys_of_jobs(connection: Executor, ids: Collection[int]) -> list[StoredKey]:
    """Return the keys that are stored with some jobs."""
    return fetch_rows(connection, "observe/read_keys_of_jobs", {"ids": list(ids)}, StoredKey)


def search_tenant_keys(
    connection: Executor, tenants: Collection[int], *, most: int
) -> list[StoredKey]:
    """Return the keys that are stored with the newest jobs and the schedules of some tenants.

    It examines up to ``most`` unfinished jobs, because no index of theirs starts with the tenant.
    """
    params = {"tenants": list(tenants), "most": most}
    return fetch_rows(connection, "observe/search_tenant_keys", params, StoredKey)
