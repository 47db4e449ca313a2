"""Key rotation: re-encrypt stored values with the first key in the settings."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from django.db import models, transaction

from ...conf import get_connection, get_settings
from ...definitions.arguments.dict_order import order_in, order_of, with_order
from ...definitions.arguments.encryption import (
    decrypt_arguments,
    encrypt_arguments,
    encrypted_names,
    needs_new_key,
    ordered_payload,
)
from ...definitions.arguments.files import files_of, read_remaining_files, write_files
from ...definitions.arguments.old_workers import unguard_payload, unguard_value
from ...definitions.arguments.payloads import encode, is_erased, unkept_reason
from ...definitions.arguments.protection import names_to_encrypt
from ...definitions.attempts.sealing import (
    UNREADABLE,
    has_first_key,
    is_sealed,
    is_sealing,
    parse_bytes,
    seal_bytes,
    seals,
    unseal_bytes,
)
from ...definitions.registry import registry
from ...definitions.steps.values import FAILED, Owner, is_encrypted
from ...exceptions import (
    EncryptionKeyMissing,
    OperationError,
    StorageUnavailable,
    UndecodablePayload,
)
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...models.celery import CeleryChordPart, CeleryResult
from ...models.steps import VALUE_COLUMNS, JobMessage
from ...schema.job_data import PLACES
from ...store.connections.hidden_values import bound_on_server
from ..access.visibility import require_all_rows
from ..all_shards import on_all_shards
from .paging import page_keys
from .sealed_values import HOLDERS, Holder, Value, Visit

#: Rows per transaction. They are locked for a few milliseconds, which delays heartbeats.
_BATCH: Final = 200

#: The maximum number of passes. One may not be enough: rows can be locked or change tables.
_PASSES: Final = 5


@dataclass(slots=True)
class Reencryption:
    """The result of a re-encryption, as numbers of rows.

    Attributes:
        changed: re-encrypted.
        unreadable: encrypted with a key that isn't in the settings, or tampered with.
        busy: still outdated in the last pass, because they were locked or new.
        lost_files: a message for each argument file that was deleted or changed. No key can read
            those, so they don't hold up a rotation.
    """

    changed: int = 0
    unreadable: int = 0
    busy: int = 0
    lost_files: list[str] = field(default_factory=list)


@on_all_shards
def reencrypt() -> Reencryption:
    """Encrypt the stored values of all jobs and schedules with the first key.

    This includes plaintext values that their job now declares as encrypted. Afterward the other
    keys are needed only for backups.

    Raises:
        OperationError: row-level security may hide some rows from this process, or the storage for
            large arguments failed.
    """
    require_all_rows()
    changed = 0
    done = _Pass()
    for _ in range(_PASSES):
        done = _Pass()
        # Follow the path of a payload: a schedule fires, its job finishes, and it is redriven.
        for model in (CronSchedule, ActiveJob, CompletedJob, ActiveJob):
            step = f"Checking {model._meta.verbose_name_plural}"
            for ids in page_keys(model.objects.all(), _BATCH, step=step):
                _reencrypt(model, ids, done)
                if model is not CronSchedule:
                    _reencrypt_steps(model, ids, done)
        for model in (place.model for place in PLACES if place.sealed):
            if model not in _ONLY_ARGUMENTS:
                _reseal_table(_HOLDER_OF[model], done)
        changed += done.changed
        if not done.outdated:
            break
    return Reencryption(changed, len(done.unreadable), done.outdated, sorted(done.lost_files))


def encrypt_steps(ids: list[int]) -> None:
    """Encrypt the step results and messages of unfinished jobs, if their job names require it."""
    _reencrypt_steps(ActiveJob, ids, _Pass())


@dataclass(slots=True)
class _Pass:
    """The counts of one pass over the tables.

    Attributes:
        unreadable: whether each is a schedule, and its id.
        sealing: the jobs whose plaintext results, cursors, output and logs have to be encrypted.
    """

    changed: int = 0
    unreadable: set[tuple[bool, Any]] = field(default_factory=set)
    sealing: set[int] = field(default_factory=set)
    outdated: int = 0
    lost_files: set[str] = field(default_factory=set)


def _reencrypt(model: type[Any], ids: list[int], done: _Pass) -> None:
    connection = get_connection()
    columns = (
        "pk",
        "payload",
        "job_name",
        "tenant_id",
        *(() if model is CronSchedule else ["meta"]),
    )
    rows = model.objects.filter(pk__in=ids).only(*columns)
    # Prepare the payloads before locking any row, because reading and writing files is slow.
    wanted = {}
    for row in rows:
        try:
            payload = _encrypted(row, done)
        except StorageUnavailable as error:
            raise OperationError(f"{error} Keep the old keys, and run this again.") from error
        except (EncryptionKeyMissing, UndecodablePayload):
            done.unreadable.add((model is CronSchedule, row.pk))
            continue
        has_encrypted = isinstance(row.payload, dict) and bool(encrypted_names(row.payload))
        if model is not CronSchedule and seals(row.job_name, has_encrypted=has_encrypted):
            done.sealing.add(row.pk)
        if payload is not None:
            wanted[row.pk] = (row.payload, payload)
    if not wanted:
        return
    with transaction.atomic(using=connection.alias), bound_on_server(connection):
        locked = rows.filter(pk__in=wanted).select_for_update(skip_locked=True)
        changed = _write(model, locked, wanted)
    done.changed += changed
    done.outdated += len(wanted)


def _reencrypt_steps(model: type[Any], ids: list[int], done: _Pass) -> None:
    """Encrypt the step results and messages of some jobs, each in a statement of its own."""
    job_name = model.objects.filter(pk=models.OuterRef("job_id")).values("job_name")[:1]
    for part, column in VALUE_COLUMNS:
        rows = part.objects.filter(job_id__in=ids).exclude(**{column: None})
        for row in rows.annotate(job_name=models.Subquery(job_name)).exclude(job_name=None):
            before = getattr(row, column)
            try:
                after = _encrypted_value(row, before)
            except (EncryptionKeyMissing, UndecodablePayload):
                done.unreadable.add((False, row.job_id))
                continue
            if after is not None:
                unchanged = part.objects.filter(pk=row.pk, **{column: before})
                with bound_on_server(get_connection()):
                    done.changed += unchanged.update(**{column: after})
                done.outdated += 1


def _encrypted_value(row: Any, stored: str) -> str | None:
    """Return a step's result or a message as it should be stored, or None if it is already."""
    if stored == FAILED:
        return None
    value = {row.name: unguard_value(stored)}
    if not (needs_new_key(value) if encrypted_names(value) else is_encrypted(row.job_name)):
        return None
    owner = Owner(row.job_id, row.tenant_id)
    return owner.seal(row.name, encode(owner.unseal(row.name, stored)))


def _reseal_table(holder: Holder, done: _Pass) -> None:
    """Encrypt a table's results, cursors, output or logs, each row in its own transaction."""
    connection, visit = get_connection(), partial(_resealed, done.sealing)
    for row in holder.read():
        try:
            columns = holder.rewrite(row, visit)
        except UNREADABLE:
            done.unreadable.add((False, getattr(row, holder.key)))
            continue
        if not (
            after := {name: new for name, new in columns.items() if new != getattr(row, name)}
        ):
            continue
        done.outdated += 1
        before, rows = {name: getattr(row, name) for name in after}, holder.find(row)
        with transaction.atomic(using=connection.alias), bound_on_server(connection):
            # A handler's transaction may lock its cursor for hours.
            if before in rows.select_for_update(skip_locked=True).values(*after):
                done.changed += rows.update(**after)


def _resealed(sealing: set[int], value: Value) -> Any:
    """Return a value as it should be stored."""
    seal, job_id, stored, job_name = value
    if stored is None or unkept_reason(stored) is not None or has_first_key(stored):
        return stored
    if is_sealed(stored) or job_id in sealing or (job_name and seals(job_name)):
        return seal.seal(job_id, seal.unseal(job_id, stored))
    return stored


def _reseal_for_celery(row: Any, _: Visit) -> dict[str, Any]:
    sealed = parse_bytes(stored := bytes(row.result))
    is_outdated = is_sealing() if sealed is None else not has_first_key(sealed)
    return {"result": seal_bytes(unseal_bytes(stored))} if is_outdated else {}


_CELERY_HOLDERS: Final = (
    Holder(CeleryResult, "key", ~models.Q(result=b""), _reseal_for_celery),
    Holder(CeleryChordPart, "group_id", ~models.Q(result=b""), _reseal_for_celery),
)
_HOLDER_OF: Final = {holder.model: holder for holder in (*HOLDERS, *_CELERY_HOLDERS)}

#: The places that have no sealed values besides arguments and messages.
_ONLY_ARGUMENTS: Final = (CronSchedule, ActiveJob, JobMessage)


def _write(
    model: type[Any], rows: models.QuerySet[Any], wanted: dict[int, tuple[Any, Any]]
) -> int:
    """Replace the payloads that haven't changed since they were read, and return how many."""
    count = 0
    for row in rows:
        before, after = wanted[row.pk]
        if row.payload == before:
            count += model.objects.filter(pk=row.pk).update(**_columns(row, after))
    return count


def _columns(row: ActiveJob | CompletedJob | CronSchedule, payload: Any) -> dict[str, Any]:
    """Return the columns that change with a payload. The order of keys describes its plaintext."""
    if isinstance(row, CronSchedule) or order_in(row.meta) is None:
        return {"payload": payload}
    order = order_of(encode(payload), has_kwargs=True)
    return {"payload": payload, "meta": with_order(row.meta, order)}


def _encrypted(row: ActiveJob | CompletedJob | CronSchedule, done: _Pass) -> dict[str, Any] | None:
    """Return the payload as it should be stored, or None if it needs no change."""
    if not isinstance(row.payload, dict) or is_erased(row.payload):
        return None
    stored = ordered_payload(row)
    payload, lost = read_remaining_files(unguard_payload(stored))
    done.lost_files.update(f"Job {row.pk}: {problem}" for problem in lost)
    names = encrypted_names(payload)
    definition = registry.load(row.job_name)
    if definition is not None:
        by_default = get_settings().encrypt
        names |= set(names_to_encrypt(definition, payload, by_default=by_default))
    if names == encrypted_names(payload) and not needs_new_key(payload):
        return None
    context: dict[str, Any] = {"job_name": row.job_name, "tenant_id": row.tenant_id}
    encrypted = encrypt_arguments(decrypt_arguments(payload, **context), names, **context)
    # The reference to a lost file stays, so that the file can be restored.
    return {**stored, **write_files(encrypted, files_of(stored).keys() & payload.keys())}
