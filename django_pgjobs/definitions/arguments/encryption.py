"""Encryption at rest: Fernet tokens take the places of arguments in a job's payload.

An encrypted argument is stored as ``{"$encrypted": ["5f1c09ab", "gAAAA…"]}``: which key, and the
token. Fernet does not know what a token is for, so that one copied into another job would be
decrypted there. Hence tenant, job and argument are encrypted with the value, and compared.

The keys are ``PGJOBS["ENCRYPTION_KEYS"]``: the first encrypts, each of them decrypts.
"""

from __future__ import annotations

import json
import os
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Mapping
from functools import cache
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

from django.core.exceptions import ImproperlyConfigured

from ...conf import get_settings
from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ..registry import registry
from .files import FILE_MARK, files_of, read_files
from .payloads import decode_payload, decode_stored, encode

if TYPE_CHECKING:
    from cryptography.fernet import Fernet

_ENCRYPTED: Final = "$encrypted"

#: In the text of every payload with an encrypted argument, and hardly in another.
MARK: Final = f'"{_ENCRYPTED}"'

#: Pattern of a key's id and a token, as PostgreSQL prints them.
CIPHERTEXT: Final = '"[0-9a-f]{8}", "gAAAA[^"]*"'


def encrypt_arguments(
    arguments: Mapping[str, Any], names: Iterable[str], *, job_name: str, tenant_id: int
) -> dict[str, Any]:
    """Return encoded arguments, some of them encrypted with the first key.

    Args:
        arguments: by name, as ``payloads.encode_payload`` encodes them.
        names: of those to encrypt.
        job_name: of the job that they are for.
        tenant_id: likewise.

    Raises:
        ImproperlyConfigured: there is no key.
    """
    keys = _fernets(get_settings().encryption_keys)
    if not keys:
        raise ImproperlyConfigured(
            f"{job_name} encrypts its arguments, and PGJOBS['ENCRYPTION_KEYS'] has no key."
        )
    key_id, fernet = next(iter(keys.items()))
    encrypted = {
        name: {
            _ENCRYPTED: [
                key_id,
                fernet.encrypt(
                    encode([tenant_id, job_name, name, arguments[name]]).encode()
                ).decode(),
            ]
        }
        for name in names
        if name in arguments
    }
    return {**arguments, **encrypted}


def decrypt_arguments(
    arguments: Mapping[str, Any], *, job_name: str, tenant_id: int
) -> dict[str, Any]:
    """Return encoded arguments, with those decrypted that are encrypted.

    Raises:
        EncryptionKeyMissing: this process does not have the key.
        UndecodablePayload: one was changed, or written for another job.
    """
    if not isinstance(arguments, Mapping):
        # Nothing of ours has written it.
        return arguments
    return {
        name: _decrypt(value, name, job_name, tenant_id) if _is_encrypted(value) else value
        for name, value in arguments.items()
    }


def read_arguments(payload: str, *, job_name: str, tenant_id: int) -> dict[str, Any]:
    """Return the arguments of a job's payload and of its files, decrypted and decoded.

    Raises:
        EncryptionKeyMissing, UndecodablePayload: as ``decrypt_arguments``, or it is no payload.
        StorageUnavailable: a file cannot be read now.
    """
    if MARK in payload or FILE_MARK in payload:
        arguments = read_files(json.loads(payload))
        payload = encode(decrypt_arguments(arguments, job_name=job_name, tenant_id=tenant_id))
    return decode_payload(payload)


def stored_arguments(row: Any, *, with_files: bool = True) -> dict[str, Any]:
    """Return the arguments of a job or a schedule as the ORM has read it, decrypted and decoded.

    Args:
        row: the job or the schedule.
        with_files: False to leave out those that are in the storage.

    Raises:
        EncryptionKeyMissing, StorageUnavailable, UndecodablePayload: as for ``read_arguments``.
    """
    payload = row.payload
    if with_files:
        payload = read_files(payload)
    elif files := files_of(payload):
        payload = {name: value for name, value in payload.items() if name not in files}
    arguments = decode_stored(
        decrypt_arguments(payload, job_name=row.job_name, tenant_id=row.tenant_id)
    )
    if not isinstance(arguments, dict):
        raise UndecodablePayload(
            f"The payload is a {type(arguments).__name__}, not an object of arguments."
        )
    return arguments


def upcast_arguments(row: Any, *, with_files: bool = True) -> dict[str, Any]:
    """Return ``stored_arguments`` in this code's version, as a copy of them is marked.

    Raises:
        EncryptionKeyMissing, StorageUnavailable, UndecodablePayload: as there, or upcast fails.
    """
    arguments = stored_arguments(row, with_files=with_files)
    definition = registry.load(row.job_name)
    if definition is None:
        return arguments
    stored = f"The arguments of {row.job_name} have version {row.payload_version}"
    if row.payload_version > definition.payload_version:
        raise UndecodablePayload(f"{stored}, and this process knows {definition.payload_version}.")
    try:
        return definition.upcasted(arguments, row.payload_version)
    except Exception as error:
        raise UndecodablePayload(f"{stored}, and upcast raises {type(error).__name__}.") from error


def needs_new_key(arguments: Mapping[str, Any]) -> bool:
    """Return whether an argument is encrypted with another key than the first."""
    first = next(iter(_fernets(get_settings().encryption_keys)), None)
    stored = [value[_ENCRYPTED] for value in arguments.values() if _is_encrypted(value)]
    return any(_parts(one)[0] != first for one in stored)


def encrypted_names(arguments: Mapping[str, Any]) -> set[str]:
    """Return the names of the arguments that are encrypted."""
    return {name for name, value in arguments.items() if _is_encrypted(value)}


def new_key() -> str:
    """Return a random key for ``PGJOBS["ENCRYPTION_KEYS"]``."""
    # 32 bytes, as Fernet asks for. Made without the extra, which may not be installed yet.
    return urlsafe_b64encode(os.urandom(32)).decode()


def key_problem(keys: Iterable[str]) -> str | None:
    """Return what is wrong with ``PGJOBS["ENCRYPTION_KEYS"]``; None if nothing."""
    try:
        _fernets(tuple(keys))
    except ImportError:
        return "it needs the package cryptography: install django-pgjobs[crypto]."
    except ValueError:
        return "a key is 32 random bytes in base64, as manage.py pgjobs_encrypt --new-key prints."
    return None


@cache
def _fernets(keys: tuple[str, ...]) -> dict[str, Fernet]:
    """Return what encrypts and decrypts with each key, by the key's id."""
    if not keys:
        return {}
    # An extra, which only those have who encrypt.
    from cryptography.fernet import Fernet  # noqa: PLC0415

    return {sha256(key.encode()).hexdigest()[:8]: Fernet(key) for key in keys}


def _is_encrypted(value: Any) -> bool:
    return isinstance(value, dict) and value.keys() == {_ENCRYPTED}


def _decrypt(value: Any, name: str, job_name: str, tenant_id: int) -> Any:
    key_id, token = _parts(value[_ENCRYPTED])
    fernet = _fernets(get_settings().encryption_keys).get(key_id)
    if fernet is None:
        raise EncryptionKeyMissing(
            f"The argument {name!r} of {job_name} is encrypted, and PGJOBS['ENCRYPTION_KEYS'] of "
            f"this process has no key with the id {key_id!r}."
        )
    from cryptography.fernet import InvalidToken  # noqa: PLC0415

    try:
        tenant, owner, argument, plain = json.loads(fernet.decrypt(token))
    except InvalidToken:
        raise UndecodablePayload(
            f"The argument {name!r} of {job_name} cannot be decrypted: it was changed."
        ) from None
    if (tenant, argument) != (tenant_id, name) or not _is_for(owner, job_name):
        raise UndecodablePayload(
            f"The argument {name!r} of {job_name} was encrypted for the argument {argument!r} of "
            f"{owner} and tenant {tenant}, and is not decrypted here."
        )
    return plain


def _parts(stored: Any) -> tuple[str, str]:
    """Return the id of the key and the token."""
    match stored:
        case [str(key_id), str(token)]:
            return key_id, token
    raise UndecodablePayload("An encrypted argument is stored as the id of its key and a token.")


def _is_for(owner: str, job_name: str) -> bool:
    """Return whether a job may read what was encrypted for ``owner``, as its on_failure may."""
    while owner != job_name:
        definition = registry.find(owner)
        if definition is None or definition.on_failure is None:
            return False
        owner = definition.on_failure.name
    return True
