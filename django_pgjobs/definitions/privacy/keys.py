"""Encryption keys: those in ``PGJOBS["ENCRYPTION_KEYS"]``, and then those from ``SECRET_KEY``.

The first key encrypts, and all of them decrypt. So a site needs no setup, can rotate
``SECRET_KEY`` with a fallback, and can add its own keys later.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Iterable
from functools import cache
from hashlib import sha256
from typing import TYPE_CHECKING

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.crypto import salted_hmac

from ...conf import get_settings

if TYPE_CHECKING:
    from cryptography.fernet import Fernet


def load_keys() -> dict[str, Fernet]:
    """Return a Fernet for each key of this process, by key id."""
    return _fernets((*get_settings().encryption_keys, *list_derived_keys()))


def list_key_ids() -> list[str]:
    """Return the ids of the keys, in their order."""
    return list(load_keys())


def list_derived_keys() -> list[str]:
    """Return a key for ``SECRET_KEY`` and for each of its fallbacks."""
    try:
        return list(map(_derive, (settings.SECRET_KEY, *settings.SECRET_KEY_FALLBACKS)))
    except ImproperlyConfigured:
        # A worker may have no SECRET_KEY.
        return []


def key_problem(keys: Iterable[str]) -> str | None:
    """Validate ``PGJOBS["ENCRYPTION_KEYS"]``. Return an error message, or None."""
    try:
        _fernets(tuple(keys))
    except ValueError:
        return (
            "each key must be 32 random bytes in base64. Generate one with "
            "manage.py pgjobs_encrypt --new-key."
        )
    return None


@cache
def _derive(secret: str) -> str:
    """Return a key that doesn't reveal the secret. Stored values depend on this very formula."""
    signature = salted_hmac("django_pgjobs.encryption", "", secret, algorithm="sha256")
    return urlsafe_b64encode(signature.digest()).decode()


@cache
def _fernets(keys: tuple[str, ...]) -> dict[str, Fernet]:
    # Most processes never encrypt, and the import is slow.
    from cryptography.fernet import Fernet  # noqa: PLC0415

    return {sha256(key.encode()).hexdigest()[:8]: Fernet(key) for key in keys}
