"""Key rotation: re-encrypt stored values with the first key in the settings.

A *pass* reads every table once, and rewrites the values that are *outdated*: encrypted with an
older key, or in plain text although their job now declares them as encrypted. Passes are repeated
until one finds nothing outdated.

Each ``_…_changes`` function yields the changes for one kind of value, and ``_Pass.write`` stores
them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any, Final, NamedTuple

from django.db import models, transaction
from django.db.models import Case, F, Q, Value, When
from django.db.models.functions import Cast

from ...arguments.dict_order import describe_key_order, meta_with_key_order, read_key_order
from ...arguments.payloads import encode, is_erased, not_stored_reason
from ...arguments.safe_text import meta_for_new_form
from ...arguments.version_stamps import unstamp_payload, unstamp_value
from ...conf import get_connection, get_settings
from ...definitions.files import read_remaining_files, referenced_files, write_files
from ...definitions.privacy.encryption import (
    declared_names,
    decrypt_for_search,
    encrypt_arguments,
    encrypted_names,
    key_ids_in,
    needs_new_key,
    ordered_payload,
    reencrypt_arguments,
)
from ...definitions.privacy.keys import list_key_ids
from ...exceptions import OperationError, StorageUnavailable
from ...handler.encryption import (
    DECRYPTION_ERRORS,
    RESULT,
    dump_bytes,
    encrypt_bytes,
    is_ciphertext,
    is_encrypted_with_current_key,
    parse_bytes,
)
from ...handler.steps.values import FAILED, StepCipher, job_may_have_secrets
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...models.celery import CeleryChordPart, CeleryResult
from ...models.steps import VALUE_COLUMNS, JobMessage
from ...schema.job_data import DATA_LOCATIONS
from ...store.connections.hidden_values import bound_on_server
from ..access.visibility import require_all_rows
from ..all_shards import on_all_shards
from .coverage import KEY_COLUMNS, EncryptionPolicy, ReadableArgument, mark_hooks
from .encrypted_values import VALUE_TABLES, StoredValue, ValueTable, Visit
from .paging import page_keys

#: The number of jobs that are read at once.
_BATCH: Final = 200

#: The maximum number of passes. One may not be enough: rows can be locked or change tables.
_PASSES: Final = 5

#: A batch ends at this many rows or characters. It is kept small because its rows are locked
#: while it is written, which delays the renewal of their leases.
_MAX_ROWS: Final = 100
_MAX_CHARACTERS: Final = 2**22


@dataclass(slots=True)
class Reencryption:
    """The result of a re-encryption, as numbers of rows.

    Attributes:
        changed: re-encrypted.
        unreadable: encrypted with a key that isn't in the settings, or tampered with.
        busy: still outdated in the last pass, because they were locked or new.
        lost_files: a message for each argument file that was deleted or changed. No key can read
            those, so they don't hold up a rotation.
        readable: the arguments that stay in plain text.
        missing_keys: the ids of the keys that stored values need, but the settings lack.
    """

    changed: int = 0
    unreadable: int = 0
    busy: int = 0
    lost_files: list[str] = field(default_factory=list)
    readable: list[ReadableArgument] = field(default_factory=list, compare=False)
    missing_keys: list[str] = field(default_factory=list, compare=False)


@dataclass(frozen=True, slots=True)
class EncryptionSurvey:
    """What a re-encryption would find. See also ``Reencryption``.

    Attributes:
        outdated: the number of rows that it would change.
        plain: by job name, the jobs and schedules with plaintext arguments that it would encrypt.
        keys: the ids of the keys in the settings, in their order.
    """

    outdated: int
    plain: dict[str, int]
    readable: list[ReadableArgument]
    keys: list[str]
    keys_in_use: list[str]
    missing_keys: list[str]
    unreadable: int
    lost_files: list[str]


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
    current_pass = _Pass()
    for _ in range(_PASSES):
        current_pass = _Pass()
        _visit_tables(current_pass)
        changed += current_pass.changed
        if not current_pass.outdated:
            break
    return Reencryption(
        changed=changed,
        unreadable=len(current_pass.unreadable),
        busy=current_pass.outdated,
        lost_files=sorted(current_pass.lost_files),
        readable=current_pass.list_readable(),
        missing_keys=current_pass.list_missing_keys(),
    )


def survey_encryption() -> EncryptionSurvey:
    """Report what ``reencrypt`` would find on the current shard, and change nothing.

    Raises the same errors as ``reencrypt``.
    """
    require_all_rows()
    current_pass = _Pass(is_dry_run=True)
    _visit_tables(current_pass)
    # Beside the site's own keys, a derived one matters only while it is in use.
    key_ids = list_key_ids()
    own = key_ids[: len(get_settings().encryption_keys) or None]
    return EncryptionSurvey(
        outdated=current_pass.outdated,
        plain=dict(sorted(current_pass.newly_encrypted.items())),
        readable=current_pass.list_readable(),
        keys=[key_id for key_id in key_ids if key_id in own or key_id in current_pass.key_ids],
        keys_in_use=sorted(current_pass.key_ids),
        missing_keys=current_pass.list_missing_keys(),
        unreadable=len(current_pass.unreadable),
        lost_files=sorted(current_pass.lost_files),
    )


def encrypt_steps(ids: list[int]) -> None:
    """Encrypt the step results and messages of unfinished jobs, if their job names require it."""
    jobs = ActiveJob.objects.filter(pk__in=ids).values_list("pk", "job_name")
    jobs_to_encrypt = {pk for pk, name in jobs if job_may_have_secrets(name)}
    _reencrypt_steps(ids, _Pass(jobs_to_encrypt=jobs_to_encrypt))


class _RowId(NamedTuple):
    """Identifies a job, a schedule or a Celery result. A job and a schedule may share an id."""

    key: Any
    is_schedule: bool = False


@dataclass(slots=True)
class _Pass:
    """The counts of one pass over the tables.

    Attributes:
        outdated: the rows that needed a change. ``changed`` counts those that were written.
        unreadable: the rows that can't be decrypted.
        jobs_to_encrypt: the ids of the jobs that encrypt arguments. Their steps, messages, results
            and logs are to be encrypted too.
        newly_encrypted: the number of rows whose plaintext this pass encrypts, by job name.
        left_unencrypted: the number of rows with an argument that stays in plain text, by job
            name, argument and reason. It is only reported.
        key_ids: the encryption keys that the stored values use.
        get_policy: returns a job name's policy on which arguments to encrypt, cached.
    """

    changed: int = 0
    unreadable: set[_RowId] = field(default_factory=set)
    jobs_to_encrypt: set[int] = field(default_factory=set)
    outdated: int = 0
    lost_files: set[str] = field(default_factory=set)
    is_dry_run: bool = False
    newly_encrypted: Counter[str] = field(default_factory=Counter)
    left_unencrypted: Counter[tuple[str, str, str]] = field(default_factory=Counter)
    key_ids: set[str] = field(default_factory=set)
    get_policy: Callable[[str], EncryptionPolicy] = field(
        default_factory=lambda: cache(EncryptionPolicy)
    )

    def write(self, changes: Iterable[Change], index_column: str) -> None:
        """Store the changes of one table. Each is prepared before any row is locked."""
        for batch in _in_batches(changes):
            self.outdated += len(batch)
            if not self.is_dry_run:
                self.changed += _write_changes(batch, index_column)

    def list_readable(self) -> list[ReadableArgument]:
        """Return the arguments that stay in plain text, by job name."""
        return [
            ReadableArgument(job_name, argument, reason, rows)
            for (job_name, argument, reason), rows in sorted(self.left_unencrypted.items())
        ]

    def list_missing_keys(self) -> list[str]:
        """Return the ids of the keys that were needed, but aren't in the settings."""
        return sorted(self.key_ids.difference(list_key_ids()))


def _visit_tables(current_pass: _Pass) -> None:
    """Make one pass: first over arguments, steps and messages, and then over all other values."""
    # Read the tables in the order in which a payload moves through them, so that none is missed: a
    # schedule fires, its job finishes, and a redrive makes it unfinished again.
    for model in (CronSchedule, ActiveJob, CompletedJob):
        _visit_jobs(model, current_pass)
    if not current_pass.is_dry_run:
        # Read the unfinished jobs again, but don't count their unencrypted arguments twice.
        counted_once = current_pass.left_unencrypted.copy()
        _visit_jobs(ActiveJob, current_pass)
        current_pass.left_unencrypted = counted_once
    # Of the tables that may hold personal data (DATA_LOCATIONS), visit those with other encrypted
    # values.
    for model in (location.model for location in DATA_LOCATIONS if location.encrypted):
        if model not in _ONLY_ARGUMENTS:
            table = _TABLES_BY_MODEL[model]
            current_pass.write(_result_and_log_changes(table, current_pass), table.key)


def _visit_jobs(model: type[Any], current_pass: _Pass) -> None:
    progress_label = f"Checking {model._meta.verbose_name_plural}"
    for ids in page_keys(model.objects.all(), _BATCH, step=progress_label):
        current_pass.write(_payload_changes(model, ids, current_pass), "id")
        if model is not CronSchedule:
            _reencrypt_steps(ids, current_pass)


def _payload_changes(model: type[Any], ids: list[int], current_pass: _Pass) -> Iterator[Change]:
    """Yield the changes to the arguments of some jobs or schedules.

    Also note which jobs encrypt arguments, so that their other values are encrypted later.
    """
    is_schedule = model is CronSchedule
    columns = ["payload", "job_name", "tenant_id"]
    if is_schedule:
        rows = model.objects.filter(pk__in=ids).only(*columns)
    else:
        # An on_failure job gets another job's arguments, and must encrypt the same ones. So
        # annotate those jobs with is_hook. Also load the unique key, group key and meta
        # (KEY_COLUMNS): they may contain plaintext copies of arguments, which are reported.
        rows = mark_hooks(model.objects.filter(pk__in=ids).only(*columns, *KEY_COLUMNS))
    for row in rows:
        if not is_schedule and job_may_have_secrets(row.job_name):
            current_pass.jobs_to_encrypt.add(row.pk)
        try:
            payload = _encrypted_payload(row, current_pass)
        except StorageUnavailable as error:
            raise OperationError(f"{error} Keep the old keys, and run this again.") from error
        except DECRYPTION_ERRORS:
            current_pass.unreadable.add(_RowId(row.pk, is_schedule=is_schedule))
            continue
        if payload is not None:
            yield Change(row, columns_for_payload(row, payload))


def _reencrypt_steps(ids: list[int], current_pass: _Pass) -> None:
    """Encrypt the step results and messages of some jobs."""
    for model, column in VALUE_COLUMNS:
        rows = model.objects.filter(job_id__in=ids).exclude(**{column: None})
        current_pass.write(_step_changes(rows, column, current_pass), "job_id")


def _step_changes(rows: Iterable[Any], column: str, current_pass: _Pass) -> Iterator[Change]:
    """Yield the changes to one column of steps or messages."""
    for row in rows:
        try:
            value = _encrypted_step_value(row, getattr(row, column), current_pass)
        except DECRYPTION_ERRORS:
            current_pass.unreadable.add(_RowId(row.job_id))
            continue
        if value is not None:
            yield Change(row, {column: value})


def _encrypted_step_value(row: Any, stored: str, current_pass: _Pass) -> str | None:
    """Return a step's result or a message as it should be stored, or None if it is already."""
    # The marker of a failed step only looks like an encrypted value.
    if stored == FAILED:
        return None
    # Parse the value, and wrap it in a dict, because the functions below take a payload.
    value = {row.name: unstamp_value(stored)}
    current_pass.key_ids |= key_ids_in(value)
    if encrypted_names(value):
        is_outdated = needs_new_key(value)
    else:
        is_outdated = row.job_id in current_pass.jobs_to_encrypt
    if not is_outdated:
        return None
    owner = StepCipher(row.job_id, row.tenant_id)
    return owner.reencrypt(row.name, stored)


def _result_and_log_changes(table: ValueTable, current_pass: _Pass) -> Iterator[Change]:
    """Yield the changes to a table's results, saved cursors, output or logs.

    ``table.key`` is the name of the indexed column by which its rows are found.
    """
    visit = partial(_reencrypted_result_or_log, current_pass)
    for row in table.read():
        try:
            columns = table.map_values(row, visit)
        except DECRYPTION_ERRORS:
            current_pass.unreadable.add(_RowId(getattr(row, table.key)))
            continue
        if changed := {name: new for name, new in columns.items() if new != getattr(row, name)}:
            yield Change(row, changed)


def _reencrypted_result_or_log(current_pass: _Pass, value: StoredValue) -> Any:
    """Return a value as it should be stored."""
    cipher, job_id, stored, job_name = value
    current_pass.key_ids |= key_ids_in({cipher.name: stored})
    # Skip an empty value, a note on why a result wasn't stored, and a value that is up to date.
    if (
        stored is None
        or not_stored_reason(stored) is not None
        or is_encrypted_with_current_key(stored)
    ):
        return stored
    # A copy of a result may outlive its job, and then only the job's name tells.
    encrypts_arguments = job_id in current_pass.jobs_to_encrypt
    if job_name and not encrypts_arguments:
        encrypts_arguments = job_may_have_secrets(job_name)
    if is_ciphertext(stored) or encrypts_arguments:
        return cipher.encrypt(job_id, cipher.decrypt(job_id, stored))
    return stored


def _reencrypt_for_celery(row: Any, visit: Visit) -> dict[str, Any]:
    """The ``map_values`` function for the tables of Celery's result backend, which store bytes."""
    stored = bytes(row.result)
    ciphertext = parse_bytes(stored)
    if ciphertext is None:
        return {"result": encrypt_bytes(stored)} if get_settings().uses_encryption else {}
    reencrypted = visit(StoredValue(RESULT, None, ciphertext))
    return {} if reencrypted == ciphertext else {"result": dump_bytes(reencrypted)}


_CELERY_TABLES: Final = (
    ValueTable(CeleryResult, "key", ~models.Q(result=b""), _reencrypt_for_celery),
    ValueTable(CeleryChordPart, "group_id", ~models.Q(result=b""), _reencrypt_for_celery),
)
_TABLES_BY_MODEL: Final = {table.model: table for table in (*VALUE_TABLES, *_CELERY_TABLES)}

#: The tables that have no encrypted values besides arguments and messages.
_ONLY_ARGUMENTS: Final = (CronSchedule, ActiveJob, JobMessage)


def columns_for_payload(
    row: ActiveJob | CompletedJob | CronSchedule, payload: Any
) -> dict[str, Any]:
    """Return the columns to update for a new payload.

    ``meta`` may record the order of the dict keys in the payload, and which of its text is safe.
    Both records describe the stored form, so they change too.
    """
    if isinstance(row, CronSchedule):
        return {"payload": payload}
    meta = meta_for_new_form(row.meta, row.payload, payload)
    if read_key_order(meta) is not None:
        meta = meta_with_key_order(meta, describe_key_order(encode(payload), has_kwargs=True))
    return {"payload": payload} if meta == row.meta else {"payload": payload, "meta": meta}


def _encrypted_payload(
    row: ActiveJob | CompletedJob | CronSchedule, current_pass: _Pass
) -> dict[str, Any] | None:
    """Return the payload as it should be stored, or None if it needs no change."""
    if not isinstance(row.payload, dict) or is_erased(row.payload):
        return None
    stored = ordered_payload(row)
    # Load the large arguments that are stored in files.
    payload, file_problems = read_remaining_files(unstamp_payload(stored))
    current_pass.lost_files.update(f"Job {row.pk}: {problem}" for problem in file_problems)
    policy = current_pass.get_policy(row.job_name)
    # An argument that is already encrypted stays so, even if the job no longer declares that.
    declared = declared_names(payload) | policy.select(row, payload)
    automatic = policy.select_automatic(payload) - declared
    names_to_encrypt = encrypted_names(payload) | declared | automatic
    for argument, reason in policy.explain(row, payload, names_to_encrypt):
        current_pass.left_unencrypted[row.job_name, argument, reason] += 1
    current_pass.key_ids |= key_ids_in(payload)
    if declared and not isinstance(row, CronSchedule):
        current_pass.jobs_to_encrypt.add(row.pk)
    if names_to_encrypt != encrypted_names(payload):
        current_pass.newly_encrypted[row.job_name] += 1
    elif not needs_new_key(payload):
        return None
    if current_pass.is_dry_run:
        # Check that it can be read, but write no files.
        decrypt_for_search(payload, job_name=row.job_name, tenant_id=row.tenant_id)
        return dict(stored)
    owner: dict[str, Any] = {"job_name": row.job_name, "tenant_id": row.tenant_id}
    encrypted = reencrypt_arguments(payload, names_to_encrypt - automatic, **owner)
    encrypted = encrypt_arguments(encrypted, automatic, **owner, is_automatic=True)
    # Write the arguments that came from files to files again.
    # The reference to a lost file stays, so that the file can be restored.
    names_from_files = referenced_files(stored).keys() & payload.keys()
    return {**stored, **write_files(encrypted, names_from_files)}


class Change(NamedTuple):
    """A model instance as it was read, and the new values of some of its columns."""

    row: Any
    columns: dict[str, Any]


def _in_batches(changes: Iterable[Change]) -> Iterator[list[Change]]:
    """Group changes for ``_write_changes``."""
    batch: list[Change] = []
    size = 0
    for change in changes:
        batch.append(change)
        size += len(str(change.columns))
        if len(batch) >= _MAX_ROWS or size >= _MAX_CHARACTERS:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def _write_changes(changes: list[Change], key: str) -> int:
    """Write the rows of one table that are neither locked nor changed, and return how many.

    ``key`` is the first column of an index. With the model's primary key, it identifies a row.
    """
    connection = get_connection()
    model = type(changes[0].row)
    names = sorted({name for change in changes for name in change.columns})
    with transaction.atomic(using=connection.alias), bound_on_server(connection):
        # Skip locked rows: a handler's transaction may lock its saved cursor for hours.
        locked = _select(changes, key).only(key, *names).select_for_update(skip_locked=True)
        current = {_identify(row, key): row for row in locked}
        valid = [
            change
            for change in changes
            if _is_unchanged(change, current.get(_identify(change.row, key)))
        ]
        if valid:
            values = {name: _new_values(valid, key, model._meta.get_field(name)) for name in names}
            _select(valid, key).update(**values)
    return len(valid)


def _identify(row: Any, key: str) -> tuple[Any, Any]:
    return row.pk, getattr(row, key)


def _select(changes: list[Change], key: str) -> Any:
    """Return a queryset of the changes' rows. The filter on ``key`` lets it use the index."""
    rows = [change.row for change in changes]
    indexed = type(rows[0]).objects.filter(**{f"{key}__in": [getattr(row, key) for row in rows]})
    return indexed.filter(pk__in=[row.pk for row in rows])


def _is_unchanged(change: Change, stored: Any) -> bool:
    """Return whether the row was locked, and its columns are as they were first read."""
    return stored is not None and all(
        getattr(stored, name) == getattr(change.row, name) for name in change.columns
    )


def _new_values(changes: list[Change], key: str, field: Any) -> Case:
    """Return a CASE expression with each row's new value of a field, for a single UPDATE."""
    cases = [
        When(
            Q((key, getattr(row, key)), pk=row.pk),
            then=Cast(Value(columns[field.name], field), field),
        )
        for row, columns in changes
        if field.name in columns
    ]
    return Case(*cases, default=F(field.name), output_field=field)
