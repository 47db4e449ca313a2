"""Detect passwords and API keys in a job's arguments by their names and prefixes.

There is no entropy test, because it would flag every hash and order number.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from .payloads import encode

#: Suffixes of names that hold secrets, such as ``smtp_password`` and ``clientSecret``.
_NAMES: Final = (
    r"pass(?:word|wd|phrase)|secret|api[_-]?key|private_?key|secret_?key|access_?key|credentials?"
    r"|authorization|(?:access|api|auth|bearer|refresh|secret)_?token"
)

#: Prefixes that well-known services use for their secrets.
_PREFIXES: Final = (
    r"-----BEGIN [A-Z ]*PRIVATE KEY|(?:sk|rk)[-_](?:live|test|proj|ant)[-_]|whsec_|SG\.[\w-]{16}"
    r"|A[KS]IA[0-9A-Z]{16}|gh[opsru]_\w{20}|github_pat_|glpat-|xox[abeoprs]-|AIza[\w-]{35}"
    r"|npm_\w{30}|pypi-\w{16}|eyJ[\w-]{10,}\.eyJ|(?:Bearer|Basic) [\w.~+/=-]{12}"
)

#: A URL that contains a password.
_URL: Final = r'://[^\s/:@"]*:[^\s/?#@"]+@'

# Matches JSON: a string value with one of these names, or one that starts with a known prefix.
_SECRET: Final = re.compile(
    rf'"(?:[^"\\]*[_-])?(?i:token|{_NAMES})":"[^"]'
    rf'|"\w+(?:Password|Passphrase|Secret|ApiKey|PrivateKey|SecretKey|AccessKey|Token)":"[^"]'
    rf'|[:\[,]"(?:{_PREFIXES})|{_URL}'
)

# A fast prefilter, because this runs on every enqueue. Patterns that start with a literal are
# searched ten times faster, and the lookbehind runs only where the literal matches.
_PREFILTERS: Final = (
    re.compile(
        rf'":"(?:(?<=(?:ord|swd|ase|ret|key|ken|ial|als|ion)":")|{_PREFIXES})', re.IGNORECASE
    ),
    re.compile(rf'\["(?:{_PREFIXES})'),
    re.compile(rf',"(?:{_PREFIXES})'),
    re.compile(_URL),
)

#: A link that grants access: by a query parameter, or by Django's password reset token.
_LINK: Final = re.compile(
    rf'[?&;#](?:[\w-]{{0,40}}[_-])?(?i:token|signature|{_NAMES})=[^\s&"\\]'
    r"|/[0-9a-z]{6}-[0-9a-f]{32}\b"
)

#: A secret in free text: a whole private key, or the rest of a line or a word.
SECRET_IN_TEXT: Final = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY(?s:.*?)(?:-----END.*|\Z)"
    rf"""|(?P<label>(?i:token|{_NAMES})["']?[ \t]*[=:][ \t]*|--(?i:token|{_NAMES}) )\S.*"""
    rf"|\b(?:{_PREFIXES})\S*|{_URL}|(?:{_LINK.pattern})\S*"
)


def find_secret(payload: str) -> str | None:
    """Return the name of the first argument in a JSON payload that seems to contain a secret."""
    # Only strings can be secrets.
    if '":"' not in payload and "[" not in payload:
        return None
    if not any(pattern.search(payload) for pattern in _PREFILTERS):
        return None
    arguments = json.loads(payload).items()
    return next((name for name, value in arguments if _SECRET.search(encode({name: value}))), None)


def has_secret_link(text: str) -> bool:
    """Return whether text contains a link that grants access, such as a password reset link."""
    return "/" in text and _LINK.search(text) is not None


def is_suspect_text(text: str) -> bool:
    """Return whether compact JSON, which may be incomplete, has a secret or a secret link."""
    may_match = any(pattern.search(text) for pattern in _PREFILTERS)
    return (may_match and _SECRET.search(text) is not None) or has_secret_link(text)


def find_suspect(arguments: Mapping[str, Any]) -> str | None:
    """Like ``find_secret``, for parsed JSON. It also finds links, which are never refused."""
    for name, value in arguments.items():
        if value and is_suspect_text(json.dumps({name: value}, separators=(",", ":"))):
            return name
    return None
