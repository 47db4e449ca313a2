"""Encryption of what an attempt stores: its result, cursor, output and log.

An encrypted value looks like an encrypted argument. It is *bound* to its kind and to its job's
id: decrypting fails if it was copied to another job, or from a result to a cursor. Unlike an
argument, it isn't bound to a tenant or a job name, which the saved copies of a result lack.

Readers check the stored form and never the declaration, which may have changed since.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from dataclasses import dataclass
from typing import Any, Final

from ..arguments.payloads import unwrap_result
from ..definitions.privacy.encryption import (
    CIPHERTEXT,
    declared_names,
    decrypt_arguments,
    encrypt_arguments,
    encrypted_names,
    needs_new_key,
)
from ..exceptions import EncryptionKeyMissing, UndecodablePayload
from .steps.values import job_may_have_secrets

#: What reading an encrypted value may raise.
DECRYPTION_ERRORS: Final = (EncryptionKeyMissing, UndecodablePayload)

_ENCRYPTED_TEXT: Final = re.compile(rf'\{{"\$encrypted": \[{CIPHERTEXT}\]\}}')

#: A prefix that no serializer accepts, so a reader that doesn't decrypt the rest raises an error.
_CELERY_PREFIX: Final = b"\xc1pgjobs-encrypted:"


def should_encrypt_values(job_name: str, encrypted_payload: str | None) -> bool:
    """Return whether to encrypt a job's values, given its payload if that has tokens.

    The payload of an on_failure job may have declared ones even if the job declares none, because
    it is inherited from the job that failed.
    """
    if job_may_have_secrets(job_name):
        return True
    return encrypted_payload is not None and bool(declared_names(json.loads(encrypted_payload)))


def is_ciphertext(stored: Any) -> bool:
    """Return whether parsed JSON is an encrypted value."""
    return bool(encrypted_names({"value": stored}))


def is_encrypted_with_current_key(stored: Any) -> bool:
    """Return whether parsed JSON is encrypted with the first key, which new values get."""
    return is_ciphertext(stored) and not needs_new_key({"value": stored})


@dataclass(frozen=True, slots=True)
class ValueCipher:
    """Encrypts one kind of value. A ``job_id`` of None stands for Celery's result backend."""

    name: str

    def encrypt(self, job_id: int | None, value: Any) -> Any:
        """Encrypt parsed JSON with the first key."""
        return encrypt_arguments({self.name: value}, [self.name], **_binding(job_id))[self.name]

    def dumps(self, job_id: int | None, value: Any) -> str:
        """Like ``encrypt``, but return JSON text."""
        return json.dumps(self.encrypt(job_id, value))

    def decrypt(self, job_id: int | None, stored: Any) -> Any:
        """Return parsed JSON, decrypted if necessary. Raises one of ``DECRYPTION_ERRORS``."""
        return decrypt_arguments({self.name: stored}, **_binding(job_id))[self.name]

    def show(self, job_id: int, stored: Any) -> Any:
        """Like ``decrypt``, but return the reason if the value is unreadable. For operators."""
        try:
            return self.decrypt(job_id, stored)
        except DECRYPTION_ERRORS as error:
            return str(error)


class _ResultCipher(ValueCipher):
    """Also unwraps a result that contains NUL. A ciphertext can hold that as it is."""

    def encrypt(self, job_id: int | None, value: Any) -> Any:
        return super().encrypt(job_id, unwrap_result(value))

    def decrypt(self, job_id: int | None, stored: Any) -> Any:
        return unwrap_result(super().decrypt(job_id, stored))


RESULT: Final[ValueCipher] = _ResultCipher("$result")
CURSOR: Final = ValueCipher("$cursor")
OUTPUT: Final = ValueCipher("$output")
LOG: Final = ValueCipher("$log")


def _binding(job_id: int | None) -> dict[str, Any]:
    return {"job_name": "a Celery task" if job_id is None else f"job {job_id}", "tenant_id": 0}


def parse_log(stored: str | None) -> Any:
    """Return an encrypted log as parsed JSON, for ``decrypt``, and any other log as it is."""
    # The two can't be confused, because an unencrypted log starts with a time or a note.
    return json.loads(stored) if stored and _ENCRYPTED_TEXT.fullmatch(stored) else stored


def show_log(job_id: int, stored: str | None) -> str | None:
    """Return the text of a stored log, or why it can't be read."""
    text: str | None = LOG.show(job_id, parse_log(stored))
    return text


def encrypt_bytes(data: bytes) -> bytes:
    """Encrypt a result that Celery has serialized."""
    return dump_bytes(RESULT.encrypt(None, b64encode(data).decode()))


def dump_bytes(encrypted: Any) -> bytes:
    """Reverse ``parse_bytes``."""
    return _CELERY_PREFIX + json.dumps(encrypted).encode()


def parse_bytes(stored: bytes) -> Any:
    """Return the encrypted value in a Celery result, or None if it is plain."""
    if not stored.startswith(_CELERY_PREFIX):
        return None
    return json.loads(stored[len(_CELERY_PREFIX) :])


def decrypt_bytes(stored: bytes) -> bytes:
    """Return a Celery result, decrypted if necessary. Raises one of ``DECRYPTION_ERRORS``."""
    encrypted = parse_bytes(stored)
    return stored if encrypted is None else b64decode(RESULT.decrypt(None, encrypted))
