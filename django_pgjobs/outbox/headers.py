"""Validation of the headers that a site adds to its webhooks.

Headers hold tokens, and errors are stored, so no error here quotes a value.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from ..arguments.secret_values import find_suspect
from .events import CONTENT_TYPE

#: See RFC 9110, section 5.
_TOKEN: Final = r"[A-Za-z0-9!#$%&'*+.^_`|~-]+"  # noqa: S105
_NAME: Final = re.compile(_TOKEN)
_VALUE: Final = re.compile(r"[\t -~]*")
_MEDIA_TYPE: Final = re.compile(f"{_TOKEN}/{_TOKEN}( *;{_VALUE.pattern})?")

_SIGNATURE_PREFIX: Final = "webhook-"
_TRANSPORT_HEADERS: Final = frozenset(
    {
        "connection",
        "content-length",
        "expect",
        "host",
        "keep-alive",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    }
)

#: The name of a header that holds a credential, such as ``X-Auth`` or ``X-Functions-Key``.
_CREDENTIAL: Final = re.compile(
    r"auth(?!or(?!i[sz]))|cookie|credential|jwt|pass(?:word|wd|phrase)|secret|session|token"
    r"|(?<!partition[-_])(?<!public[-_])(?<!routing[-_])key$",
    re.IGNORECASE,
)


def find_credentials(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers whose name or value looks like that of a credential."""
    return {
        name: value
        for name, value in headers.items()
        if value.strip() and (_CREDENTIAL.search(name) or find_suspect({name: value}))
    }


def parse_content_type(option: object) -> str:
    """Return the media type for a ``CONTENT_TYPE`` option. Raises ValueError if it is invalid."""
    if option in (None, ""):
        return CONTENT_TYPE
    if not isinstance(option, str) or not _MEDIA_TYPE.fullmatch(option):
        raise ValueError("CONTENT_TYPE must be a media type, such as 'application/json'.")
    return option


def validate_headers(headers: object, *, source: str) -> dict[str, str]:
    """Return a copy of headers that can be sent.

    Args:
        source: The option or method that they come from, for errors.

    Raises:
        ValueError: A header is malformed or reserved.
    """
    if not isinstance(headers, Mapping):
        raise ValueError(f"{source}: expected a dict, not a {type(headers).__name__}.")
    for name, value in headers.items():
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            # The name may be a whole header line, with its value.
            raise ValueError(f"{source}: each key must be a header's name, such as 'X-Api-Key'.")
        if name.lower().startswith(_SIGNATURE_PREFIX) or name.lower() in _TRANSPORT_HEADERS:
            raise ValueError(
                f"{source}: {name!r} is reserved for the signature or the connection. Remove it."
            )
        if not isinstance(value, str) or not _VALUE.fullmatch(value):
            raise ValueError(
                f"{source}: the value of {name!r} must be a string of printable ASCII characters, "
                "without a line break."
            )
    return dict(headers)
