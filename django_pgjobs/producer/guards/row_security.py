"""Carry the caller's tenant for row-level security to queries outside its transaction."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psycopg
from django.db import connections, transaction
from psycopg.pq import TransactionStatus

from ...conf import get_shards
from ...store.connections.roles import read_tenant_setting, set_tenant_setting


def find_tenant_setting(alias: str) -> str | None:
    """Return the caller's ``app.tenant_id``, without connecting.

    It is empty if none is set, as when there is no connection yet. It is None if it can't be read,
    as in a failed transaction.
    """
    # Use the psycopg connection. Django's refuses queries once an exception has left an atomic
    # block.
    if (connection := connections[alias].connection) is None:
        return ""
    if connection.info.transaction_status in {TransactionStatus.IDLE, TransactionStatus.INTRANS}:
        with suppress(psycopg.Error):
            return read_tenant_setting(connection)
    return None


def find_tenant_settings() -> dict[str, str]:
    """Return the caller's ``app.tenant_id`` on each shard where it has set one."""
    return {alias: tenant for alias in get_shards() if (tenant := find_tenant_setting(alias))}


@contextmanager
def reading_as(tenant: str | None, alias: str) -> Iterator[None]:
    """Run the block's reads with this ``app.tenant_id``. None leaves the setting as it is."""
    if tenant is None:
        yield
        return
    with transaction.atomic(using=alias):
        set_tenant_setting(connections[alias], tenant)
        yield
        # Roll back, because releasing a savepoint would leave the setting in an outer transaction.
        transaction.set_rollback(True, using=alias)
