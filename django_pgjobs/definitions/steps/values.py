"""The names and stored values of steps and messages.

Values are encrypted like a job's arguments.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

from ...conf import get_settings
from ...parsing import short_repr
from ..arguments.encryption import ENCRYPTED_MARK, decrypt_arguments, encrypt_arguments
from ..arguments.guards import unguard_value
from ..arguments.payloads import decode_stored, encode_bounded
from ..registry import registry
from ..validation import MAX_NAME_BYTES, is_text

#: The result of a step whose failure is recorded. It only looks like an encrypted value.
FAILED: Final = '{"$encrypted": ["00000000", "gAAAA"]}'


@dataclass(frozen=True, slots=True)
class StepCipher:
    """Encrypts and decrypts one job's step results and messages.

    Each is bound to the job and to the ``name`` of its step or message, so that it can't be copied
    to another job.
    """

    job_id: int
    tenant_id: int

    def encrypt(self, name: str, text: str, *, encrypts: bool = True) -> str:
        """Return an encoded value as it is stored: encrypted if ``encrypts``."""
        if not encrypts:
            return text
        encrypted = encrypt_arguments({name: json.loads(text)}, [name], **self._binding)
        return json.dumps(encrypted[name])

    def decrypt(self, name: str, stored: str) -> Any:
        """Return a stored value as parsed JSON, decrypted if necessary.

        Raises:
            EncryptionKeyMissing, UndecodablePayload: see ``decrypt_arguments``.
        """
        value = None if stored == FAILED else unguard_value(stored)
        if ENCRYPTED_MARK not in stored:
            return value
        return decrypt_arguments({name: value}, **self._binding)[name]

    def read(self, name: str, stored: str) -> Any:
        """Return a stored value, decrypted and decoded. Raises as ``decrypt`` does."""
        return decode_stored(self.decrypt(name, stored))

    @property
    def _binding(self) -> dict[str, Any]:
        # Bind to the id instead of the name, because a job can be moved to another name.
        return {"job_name": f"job {self.job_id}", "tenant_id": self.tenant_id}


def job_may_have_secrets(job_name: str) -> bool:
    """Return whether a job's steps and messages are encrypted: if any of its arguments may be."""
    settings = get_settings()
    if not settings.encryption_keys:
        return False
    definition = registry.load(job_name)
    if definition is None:
        # Without the job's code, assume that it has secrets.
        return True
    return bool(settings.encrypt if definition.encrypt is None else definition.encrypt)


def encode_within_size_limit(value: Any, what: str) -> str:
    """Encode a step's result or a message, or raise InvalidPayload, which calls it ``what``."""
    limit = get_settings().max_payload_bytes
    return encode_bounded(value, what, limit, "that PGJOBS['MAX_PAYLOAD_BYTES'] allows")


def name_problem(name: object) -> str | None:
    """Validate the name of a step or a message. Return an error message, or None."""
    if is_text(name, MAX_NAME_BYTES):
        return None
    return (
        f"The name of a step or message must be a string of 1 to {MAX_NAME_BYTES} bytes, "
        f"not {short_repr(name)}."
    )
