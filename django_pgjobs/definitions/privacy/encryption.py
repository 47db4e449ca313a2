"""Encryption at rest: Fernet tokens replace arguments in a job's payload.

An encrypted argument is stored as ``{"$encrypted": ["5f1c09ab", "gAAAA…"]}``: the key id and the
token. Fernet has no associated data, so a token copied into another job would decrypt there. To
prevent that, the tenant, job name and argument name are encrypted with the value and verified.

A mail's content and an argument with a password are encrypted without any declaration. Such a
token is *automatic*: it doesn't cause the job's other values to be encrypted. Its plaintext, which
is JSON, ends in a space, so that only a holder of the key can set or remove that mark.

A *token* is Fernet's ciphertext, and its *owner* is the job name inside it. A *hook* is an
``on_failure`` job. It inherits the payload of the job that failed, so it may read that job's
tokens.
"""

from __future__ import annotations

import json
import os
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from django.core.exceptions import ImproperlyConfigured

from ...arguments.dict_order import read_key_order, restore_order
from ...arguments.payloads import decode_payload, decode_stored, encode
from ...arguments.safe_text import restore_safe_text
from ...arguments.version_stamps import unstamp_payload
from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ...schema.job_meta import OLDER_JOB, SAFE_TEXT
from ..files import FILE_MARK, read_files, referenced_files
from ..hook_arguments import upcast_for_hook
from ..registry import registry
from .keys import list_key_ids, load_keys

if TYPE_CHECKING:
    from ...models import CronSchedule
    from ...models.jobs import BaseJob

    PayloadRow = BaseJob | CronSchedule

ENCRYPTED: Final = "$encrypted"

#: Occurs in every payload with an encrypted argument, and rarely in any other.
ENCRYPTED_MARK: Final = f'"{ENCRYPTED}"'

#: Matches a key id and a token as PostgreSQL prints them.
CIPHERTEXT: Final = '"[0-9a-f]{8}", "gAAAA[^"]*"'

_AUTOMATIC: Final = b" "


class _Plaintext(NamedTuple):
    """What a token holds."""

    tenant_id: int
    owner: str
    name: str
    value: Any
    is_automatic: bool


def encrypt_arguments(
    arguments: Mapping[str, Any],
    names: Iterable[str],
    *,
    job_name: str,
    tenant_id: int,
    is_automatic: bool = False,
) -> dict[str, Any]:
    """Return the encoded arguments with those in ``names`` encrypted with the first key."""
    keys = load_keys()
    if not keys:
        raise ImproperlyConfigured(
            f"A value of {job_name} must be encrypted, but this process has no key. Give it the "
            "site's SECRET_KEY, or set PGJOBS['ENCRYPTION_KEYS'] in all processes."
        )
    key_id, fernet = next(iter(keys.items()))
    encrypted = {}
    for name in names:
        if name in arguments:
            plaintext = encode([tenant_id, job_name, name, arguments[name]])
            token = fernet.encrypt(plaintext.encode() + _AUTOMATIC * is_automatic).decode()
            encrypted[name] = {ENCRYPTED: [key_id, token]}
    return {**arguments, **encrypted}


def decrypt_arguments(
    arguments: Mapping[str, Any], *, job_name: str, tenant_id: int
) -> dict[str, Any]:
    """Return the encoded arguments with the encrypted ones decrypted.

    Raises:
        EncryptionKeyMissing: this process does not have the key.
        UndecodablePayload: an argument was modified, or was encrypted for another job.
    """
    if not isinstance(arguments, Mapping):
        # A malformed payload, which the decoder reports.
        return arguments
    return {
        name: _decrypt(value, name, job_name, tenant_id) if _is_encrypted(value) else value
        for name, value in unstamp_payload(arguments).items()
    }


def decrypt_for_search(arguments: Any, *, job_name: str, tenant_id: int) -> Any:
    """Like ``decrypt_arguments``, but accept any job's tokens. Never show or run the result.

    A hook's tokens name the job that failed, which may since have been renamed or removed.
    """
    if not isinstance(arguments, Mapping):
        return arguments
    decrypted = dict(unstamp_payload(arguments))
    for name, value in decrypted.items():
        if _is_encrypted(value):
            decrypted[name] = _decrypt_token(value, name, job_name, tenant_id).value
    return decrypted


def reencrypt_arguments(
    arguments: Mapping[str, Any],
    names: Iterable[str],
    *,
    job_name: str,
    tenant_id: int,
    new_tenant_id: int | None = None,
) -> dict[str, Any]:
    """Like ``encrypt_arguments``, for arguments that may be encrypted already.

    A token that this job may not read gets the first key too, but still names its own job.
    """
    encrypted = dict(arguments)
    for name in names:
        plain = _Plaintext(tenant_id, job_name, name, arguments[name], is_automatic=False)
        if _is_encrypted(plain.value):
            plain = _decrypt_token(plain.value, name, job_name, tenant_id)
        encrypted |= encrypt_arguments(
            {name: plain.value},
            [name],
            job_name=job_name if _may_read(plain.owner, job_name) else plain.owner,
            tenant_id=tenant_id if new_tenant_id is None else new_tenant_id,
            is_automatic=plain.is_automatic,
        )
    return encrypted


def decrypt_automatic(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the automatic tokens that this process can read, by name."""
    values = {}
    for name in encrypted_names(arguments):
        with suppress(EncryptionKeyMissing, UndecodablePayload):
            plain = _open(arguments[name], name)
            if plain.is_automatic and plain.name == name:
                values[name] = plain.value
    return values


def declared_names(arguments: Mapping[str, Any]) -> set[str]:
    """Return the names of the encrypted arguments, except for automatic ones."""
    return encrypted_names(arguments).difference(decrypt_automatic(arguments))


def decrypt_for_keys(payload: str, names: Iterable[str], *, job_name: str, tenant_id: int) -> str:
    """Decrypt the arguments ``names``, from which a job's limit keys and the like are derived.

    Such arguments are normally stored unencrypted. But the row may be older than the option that
    names them, or be that of an ``on_failure`` job. If they can't be read, the payload is returned
    as it is.
    """
    if not has_encrypted(payload):
        return payload
    with suppress(EncryptionKeyMissing, UndecodablePayload, ValueError, RecursionError):
        stored = json.loads(payload)
        if isinstance(stored, dict) and (needed := encrypted_names(stored).intersection(names)):
            tokens = {name: stored[name] for name in needed}
            plain = decrypt_arguments(tokens, job_name=job_name, tenant_id=tenant_id)
            return encode(stored | plain)
    return payload


def read_arguments(
    payload: str, *, job_name: str, tenant_id: int, meta: str | None = None
) -> dict[str, Any]:
    """Return the arguments of a JSON payload: loaded from files, decrypted and decoded.

    ``meta`` is the job's JSON meta, which has the order of their keys.

    Raises:
        EncryptionKeyMissing, UndecodablePayload: see ``decrypt_arguments`` and ``decode_payload``.
        StorageUnavailable: a file cannot be read right now.
    """
    order = None if meta is None else read_key_order(meta)
    if ENCRYPTED_MARK not in payload and FILE_MARK not in payload:
        return decode_payload(payload, key_order=order)
    arguments = read_files(restore_order(json.loads(payload), order))
    decrypted = decrypt_arguments(arguments, job_name=job_name, tenant_id=tenant_id)
    return decode_payload(encode(decrypted))


def ordered_payload(row: PayloadRow) -> Any:
    """Return a row's payload with its keys in their original order. A schedule has no meta."""
    return restore_order(row.payload, read_key_order(getattr(row, "meta", None)))


def stored_arguments(row: PayloadRow, *, with_files: bool = True) -> dict[str, Any]:
    """Like ``read_arguments``, for a model instance. ``with_files=False`` omits stored files."""
    payload = ordered_payload(row)
    if with_files:
        payload = read_files(payload)
    elif files := referenced_files(payload):
        payload = {name: value for name, value in payload.items() if name not in files}
    arguments = decode_stored(
        decrypt_arguments(payload, job_name=row.job_name, tenant_id=row.tenant_id)
    )
    if not isinstance(arguments, dict):
        raise UndecodablePayload(
            f"The payload must be a JSON object, not a {type(arguments).__name__}."
        )
    return arguments


def arguments_with_safe_text(row: PayloadRow) -> dict[str, Any]:
    """Return ``stored_arguments`` as the handler gets them. A page would not escape these."""
    marks = (getattr(row, "meta", None) or {}).get(SAFE_TEXT, {})
    return restore_safe_text(stored_arguments(row), marks, row.payload)


def upcast_arguments(
    row: PayloadRow, *, with_files: bool = True, is_for_handler: bool = False
) -> dict[str, Any]:
    """Return ``stored_arguments`` in the current payload version, which a copy of the job gets.

    With ``is_for_handler``, start from ``arguments_with_safe_text`` instead.

    Also raises UndecodablePayload if the stored version is newer, or if ``upcast`` fails.
    """
    if is_for_handler:
        arguments = arguments_with_safe_text(row)
    else:
        arguments = stored_arguments(row, with_files=with_files)
    definition = registry.load(row.job_name)
    if definition is None:
        return arguments
    stored = f"The arguments of {row.job_name} have version {row.payload_version}"
    if row.payload_version > definition.payload_version:
        raise UndecodablePayload(
            f"{stored}, but this process supports only up to {definition.payload_version}."
        )
    try:
        if older_job := (getattr(row, "meta", None) or {}).get(OLDER_JOB):
            return upcast_for_hook(definition, arguments, row.payload_version, older_job)
        return definition.upcasted(arguments, row.payload_version)
    except Exception as error:
        raise UndecodablePayload(f"{stored}, and upcast raised {type(error).__name__}.") from error


def needs_new_key(arguments: Mapping[str, Any]) -> bool:
    """Return whether any argument is encrypted with a key other than the first."""
    return bool(key_ids_in(arguments).difference(list_key_ids()[:1]))


def key_ids_in(arguments: Mapping[str, Any]) -> set[str]:
    """Return the ids of the keys that the arguments are encrypted with."""
    return {_split_token(arguments[name][ENCRYPTED])[0] for name in encrypted_names(arguments)}


def encrypted_names(arguments: Mapping[str, Any]) -> set[str]:
    """Return the names of the arguments that are encrypted."""
    return {name for name, value in unstamp_payload(arguments).items() if _is_encrypted(value)}


def has_encrypted(payload: str) -> bool:
    """Return whether a JSON payload contains a token."""
    return ENCRYPTED_MARK in payload and '"gAAAA' in payload


def new_key() -> str:
    """Return a random key for ``PGJOBS["ENCRYPTION_KEYS"]``."""
    return urlsafe_b64encode(os.urandom(32)).decode()


def _is_encrypted(value: Any) -> bool:
    return isinstance(value, dict) and value.keys() == {ENCRYPTED}


def _decrypt(value: Any, name: str, job_name: str, tenant_id: int) -> Any:
    """Decrypt one argument, or raise UndecodablePayload if it belongs to another job."""
    plain = _decrypt_token(value, name, job_name, tenant_id)
    if not _may_read(plain.owner, job_name):
        raise _wrong_owner_error(_describe(name, job_name), plain)
    return plain.value


def _decrypt_token(value: Any, name: str, job_name: str, tenant_id: int) -> _Plaintext:
    """Decrypt a token, and check its tenant and argument."""
    what = _describe(name, job_name)
    plain = _open(value, what)
    if (plain.tenant_id, plain.name) != (tenant_id, name):
        raise _wrong_owner_error(what, plain)
    return plain


def _open(value: Any, what: str) -> _Plaintext:
    key_id, token = _split_token(value[ENCRYPTED])
    fernet = load_keys().get(key_id)
    if fernet is None:
        raise EncryptionKeyMissing(
            f"{what} is encrypted with key id {key_id!r}, which is neither in this process's "
            "PGJOBS['ENCRYPTION_KEYS'] nor derived from its SECRET_KEY."
        )
    from cryptography.fernet import InvalidToken  # noqa: PLC0415

    try:
        text = fernet.decrypt(token)
    except InvalidToken:
        raise UndecodablePayload(f"{what} cannot be decrypted because it was changed.") from None
    tenant_id, owner, name, plain = json.loads(text)
    return _Plaintext(tenant_id, owner, name, plain, is_automatic=text.endswith(_AUTOMATIC))


def _describe(name: str, job_name: str) -> str:
    # No argument has a name such as "$result".
    what = name[1:] if name.startswith("$") else f"argument {name!r}"
    return f"The {what} of {job_name}"


def _wrong_owner_error(what: str, plain: _Plaintext) -> UndecodablePayload:
    return UndecodablePayload(
        f"{what} cannot be used: it was encrypted for the argument {plain.name!r} of "
        f"{plain.owner} and tenant {plain.tenant_id}."
    )


def _split_token(stored: Any) -> tuple[str, str]:
    """Return the id of the key and the token."""
    match stored:
        case [str(key_id), str(token)]:
            return key_id, token
    raise UndecodablePayload("An encrypted argument is malformed: expected a key id and a token.")


def _may_read(owner: str, job_name: str) -> bool:
    """Return whether a job may read ``owner``'s arguments: it is ``owner`` or its on_failure."""
    while owner != job_name:
        definition = registry.find(owner)
        if definition is not None and job_name in definition.names:
            # A renamed job may still wait under a former name.
            return True
        if definition is None or definition.on_failure is None:
            return False
        owner = definition.on_failure.name
    return True
