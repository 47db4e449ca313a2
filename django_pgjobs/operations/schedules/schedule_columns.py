"""Schedule rows: which shard they belong on, and encryption of their arguments.

``columns`` is a dict of a schedule's column values, with the payload in plain text. ``written`` is
the form that is stored, with the payload encrypted.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from django.db import connections
from django.db.models import QuerySet

from ...arguments.dict_order import describe_key_order, has_several_keys
from ...arguments.payloads import encode
from ...conf import get_settings
from ...cron.dates import in_utc
from ...cron.expressions import read_expression
from ...definitions.privacy.encryption import decrypt_arguments, encrypted_names
from ...definitions.registry import registry
from ...exceptions import (
    EncryptionKeyMissing,
    InvalidPayload,
    InvalidSchedule,
    OperationError,
    UndecodablePayload,
)
from ...models import CronSchedule
from ...producer.guards.secrets import protect_arguments, warn_if_arguments_look_secret
from ...shards import shard_for
from ...store.schedules import may_set_key_order, set_key_order
from ..all_shards import read_all_shards


def encrypted_columns(columns: Mapping[str, Any], tenant_id: int) -> dict[str, Any]:
    """Return ``columns`` with the plaintext ``payload`` encrypted as the schedule's job requires.

    Raises:
        InvalidSchedule: an argument looks like a secret, and the settings reject those.
    """
    definition = registry.find(columns["job_name"])
    if definition is None:
        warn_if_arguments_look_secret(columns["job_name"], columns["payload"])
        return dict(columns)
    try:
        payload = protect_arguments(encode(columns["payload"]), definition, tenant_id=tenant_id)
    except InvalidPayload as error:
        raise InvalidSchedule(str(error)) from None
    return {**columns, "payload": json.loads(payload)}


def keep_key_order(row: CronSchedule, payload: dict[str, Any]) -> None:
    """Store the order of the dict keys in ``payload``, which was just written to the row."""
    definition = registry.find(row.job_name)
    has_kwargs = definition is None or definition.parameters is None
    connection = connections[row._state.db or get_settings().database]
    if has_several_keys(payload) and may_set_key_order(connection):
        order = describe_key_order(encode(payload), has_kwargs=has_kwargs)
        set_key_order(connection, row.pk, order)


def decrypted_payload(row: CronSchedule) -> Any:
    """Return a schedule's payload, decrypted if this process has the key."""
    try:
        return decrypt_arguments(row.payload, job_name=row.job_name, tenant_id=row.tenant_id)
    except (EncryptionKeyMissing, UndecodablePayload):
        return row.payload


def changed_columns(row: CronSchedule, columns: Mapping[str, Any]) -> set[str]:
    """Return the names of the columns in which a row differs from ``columns``.

    The payload also counts as changed if different arguments should now be encrypted.
    """
    written_payload = encrypted_columns(columns, row.tenant_id)["payload"]
    encrypts_same_names = encrypted_names(row.payload) == encrypted_names(written_payload)
    stored = {name: getattr(row, name) for name in columns} | {"payload": decrypted_payload(row)}
    start_at, end_at = row.dates
    zone = row.timezone
    stored |= {"start_at": in_utc(start_at, zone), "end_at": in_utc(end_at, zone)}
    # Normalize the stored expression. Otherwise another spelling of the same times would count as
    # a change, which restarts the schedule and loses its missed runs.
    with suppress(InvalidSchedule):
        stored["cron_expression"] = read_expression(row.cron_expression)[0]
    changed = {name for name, value in columns.items() if stored[name] != value}
    return changed if encrypts_same_names else changed | {"payload"}


def columns_to_update(written: Mapping[str, Any], changed: set[str]) -> dict[str, Any]:
    """Return the column values for an edit, which make maintenance check the schedule at once.

    Unchanged times are left out: the table's trigger would treat another spelling of them as a
    change, and restart the schedule.
    """
    unchanged = {"cron_expression", "start_at", "end_at", "one_at_a_time"} - changed
    values = {name: value for name, value in written.items() if name not in unchanged}
    return values | {"next_run_at": None}


def shard_of_schedule(tenant: int, queue: str | None, job_name: str) -> str:
    """Return the shard that a schedule belongs on, which is the shard of its jobs."""
    definition = registry.find(job_name)
    return shard_for(tenant=tenant, queue=queue or (definition.queue if definition else None))


def find_schedule(name: str, tenant: int) -> dict[str, CronSchedule]:
    """Return a schedule's row on each shard where it is in use, by alias.

    Raises:
        ShardUnavailable: a shard that may have the schedule is down.
    """
    rows = read_all_shards(lambda: _in_use(name, tenant).first())
    return {alias: row for alias, row in rows.items() if row is not None}


def route_schedule(name: str, tenant: int, queue: str | None, job_name: str) -> str:
    """Return the shard to write a schedule to.

    An existing schedule stays on its shard, because a copy on another one would fire too.

    Raises:
        OperationError: the new queue or job would put the schedule on a different shard.
        ShardUnavailable: a shard that may have the schedule is down.
    """
    home = shard_of_schedule(tenant, queue, job_name)
    if not get_settings().shards or _in_use(name, tenant).using(home).exists():
        return home
    for alias, row in find_schedule(name, tenant).items():
        if shard_of_schedule(tenant, row.queue_name, row.job_name) != home:
            raise OperationError(
                f"Schedule {name!r} is on shard {alias!r}, but its jobs would now belong on "
                f"{home!r}. Delete the schedule and create it again."
            )
        return alias
    return home


def refuse_second_schedule(name: str, job_name: str) -> None:
    """Refuse to save a schedule for a tenant if it already exists without one.

    After ``tenant_by`` is added to a job, a call that used to update its schedule would create a
    second one under the tenant in the arguments, and the job would run twice.

    Raises:
        OperationError: the job has a schedule with this name and no tenant.
        ShardUnavailable: a shard that may have the schedule is down.
    """
    names = registry.get(job_name).names
    if any(row.job_name in names for row in find_schedule(name, 0).values()):
        raise OperationError(
            f"Schedule {name!r} has no tenant, so the tenant_by of {job_name} would add a second "
            "one. Delete it first, pass tenant=0 to update it, or pass the tenant to have both."
        )


def _in_use(name: str, tenant: int) -> QuerySet[CronSchedule]:
    return CronSchedule.objects.filter(name=name, tenant_id=tenant, removed_at=None)
