"""Rows of schedules: their shard, and their arguments, encrypted where those of the job are."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from django.db.models import QuerySet

from ..conf import get_settings, get_shards
from ..definitions.arguments.encryption import decrypt_arguments, encrypted_names
from ..definitions.arguments.payloads import encode
from ..definitions.registry import registry
from ..exceptions import (
    EncryptionKeyMissing,
    InvalidPayload,
    InvalidSchedule,
    OperationError,
    UndecodablePayload,
)
from ..models import CronSchedule
from ..producer.safeguards import safeguard
from ..shards import ask_each, shard_for


def encrypted_columns(columns: Mapping[str, Any], tenant_id: int) -> dict[str, Any]:
    """Return the columns to write of a schedule whose payload is readable.

    Args:
        columns: with ``job_name`` and ``payload``.
        tenant_id: of the schedule.

    Raises:
        InvalidSchedule: an argument looks like a secret, and such are refused.
    """
    definition = registry.find(columns["job_name"])
    if definition is None:
        return dict(columns)
    try:
        payload = safeguard(encode(columns["payload"]), definition, tenant_id=tenant_id)
    except InvalidPayload as error:
        raise InvalidSchedule(str(error)) from None
    return {**columns, "payload": json.loads(payload)}


def readable_payload(row: CronSchedule) -> Any:
    """Return a schedule's payload, decrypted if this process has the key."""
    try:
        return decrypt_arguments(row.payload, job_name=row.job_name, tenant_id=row.tenant_id)
    except (EncryptionKeyMissing, UndecodablePayload):
        return row.payload


def changed_columns(row: CronSchedule, columns: Mapping[str, Any]) -> set[str]:
    """Return the names of the columns in which a row differs from ``columns``.

    A payload that is to be encrypted and is not, or the other way round, differs too.
    """
    written = encrypted_columns(columns, row.tenant_id)["payload"]
    is_stored_alike = encrypted_names(row.payload) == encrypted_names(written)
    stored = {name: getattr(row, name) for name in columns} | {"payload": readable_payload(row)}
    changed = {name for name, value in columns.items() if stored[name] != value}
    return changed if is_stored_alike else changed | {"payload"}


def shard_of_schedule(tenant: int, queue: str | None, job_name: str) -> str:
    """Return the shard of a schedule: the one on which its jobs belong."""
    definition = registry.find(job_name)
    return shard_for(tenant=tenant, queue=queue or (definition.queue if definition else None))


def find_schedule(name: str, tenant: int) -> dict[str, CronSchedule]:
    """Return a schedule by the alias of each shard on which it is in use.

    Raises:
        ShardUnavailable: it may be on a shard that does not answer.
    """
    found = ask_each(lambda: _in_use(name, tenant).first(), get_shards())
    return {alias: row for alias, row in found.items() if row is not None}


def route_schedule(name: str, tenant: int, queue: str | None, job_name: str) -> str:
    """Return the shard to write a schedule to: where it is, for a second row would fire too.

    Raises:
        OperationError: with this queue or job it would belong on another shard than before.
        ShardUnavailable: it may be on a shard that does not answer.
    """
    home = shard_of_schedule(tenant, queue, job_name)
    if not get_settings().shards or _in_use(name, tenant).using(home).exists():
        return home
    for alias, row in find_schedule(name, tenant).items():
        if shard_of_schedule(tenant, row.queue_name, row.job_name) != home:
            raise OperationError(
                f"The schedule {name!r} is on the shard {alias!r}, but its jobs would belong on "
                f"{home!r}. Delete it, and make it anew."
            )
        return alias
    return home


def _in_use(name: str, tenant: int) -> QuerySet[CronSchedule]:
    return CronSchedule.objects.filter(name=name, tenant_id=tenant, removed_at=None)
