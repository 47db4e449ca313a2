"""The names and stored values of steps and messages.

Values are encrypted like a job's arguments.

If a step's result has safe text, as from ``format_html()``, its JSON is followed by *flags*: a tab
for each safe string and a space for each other one, in the order of safe_text.py. JSON parsers
skip whitespace, so other readers get plain text. Whatever overwrites the result removes its flags.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

from ...arguments.payloads import decode_stored, encode_bounded
from ...arguments.safe_text import find_safe_text, may_have_safe_text, with_safe_text
from ...arguments.version_stamps import unstamp_value
from ...conf import get_settings
from ...definitions.privacy.encryption import ENCRYPTED_MARK, decrypt_arguments, encrypt_arguments
from ...definitions.registry import registry
from ...definitions.validation import MAX_NAME_BYTES, is_text
from ...parsing import short_repr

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
        return json.dumps(encrypted[name]) + _read_flags(text)

    def reencrypt(self, name: str, stored: str) -> str:
        """Return a stored value, encrypted with the current key. Raises as ``decrypt`` does."""
        return self.encrypt(name, json.dumps(self.decrypt(name, stored)) + _read_flags(stored))

    def decrypt(self, name: str, stored: str) -> Any:
        """Return a stored value as parsed JSON, decrypted if necessary.

        Raises:
            EncryptionKeyMissing, UndecodablePayload: see ``decrypt_arguments``.
        """
        value = None if stored == FAILED else unstamp_value(stored)
        if ENCRYPTED_MARK not in stored:
            return value
        return decrypt_arguments({name: value}, **self._binding)[name]

    def read(self, name: str, stored: str) -> Any:
        """Return a stored value, decrypted and decoded. Raises as ``decrypt`` does."""
        value = decode_stored(self.decrypt(name, stored))
        positions = [position for position, flag in enumerate(_read_flags(stored)) if flag == "\t"]
        return with_safe_text(value, positions) if positions else value

    @property
    def _binding(self) -> dict[str, Any]:
        # Bind to the id instead of the name, because a job can be moved to another name.
        return {"job_name": f"job {self.job_id}", "tenant_id": self.tenant_id}


def job_may_have_secrets(job_name: str) -> bool:
    """Return whether a job's steps and messages are encrypted: if any of its arguments may be."""
    settings = get_settings()
    definition = registry.load(job_name)
    if definition is None:
        # Without the job's code, assume that it has secrets if the site has asked for encryption.
        return settings.uses_encryption
    return bool(settings.encrypt if definition.encrypt is None else definition.encrypt)


def encode_within_size_limit(value: Any, what: str) -> str:
    """Encode a step's result or a message, or raise InvalidPayload, which calls it ``what``."""
    limit = get_settings().max_payload_bytes
    return encode_bounded(value, what, limit, "that PGJOBS['MAX_PAYLOAD_BYTES'] allows")


def encode_step_result(value: Any) -> str:
    """Encode what a step's function has returned, with its flags, or raise InvalidPayload."""
    text = encode_within_size_limit(value, "result")
    safe = set(find_safe_text(value) if may_have_safe_text([value]) else ())
    count = max(safe, default=-1) + 1
    return text + "".join("\t" if position in safe else " " for position in range(count))


def _read_flags(text: str) -> str:
    return text[len(text.rstrip(" \t")) :]


def name_problem(name: object) -> str | None:
    """Validate the name of a step or a message. Return an error message, or None."""
    if is_text(name, MAX_NAME_BYTES):
        return None
    return (
        f"The name of a step or message must be a string of 1 to {MAX_NAME_BYTES} bytes, "
        f"not {short_repr(name)}."
    )
