"""Secret scanner: find passwords and keys among a job's arguments, by their names and prefixes.

No test for entropy: it would take every hash and every order number for a key.
"""

from __future__ import annotations

import json
import re
from typing import Final

from .payloads import encode

#: Ends of names whose text is a secret, such as ``smtp_password`` and ``clientSecret``.
_NAMES: Final = (
    r"pass(?:word|wd|phrase)|secret|api[_-]?key|private_?key|secret_?key|access_?key|credentials?"
    r"|authorization|(?:access|api|auth|bearer|refresh|secret)_?token"
)

#: Beginnings of values that services give to their secrets.
_PREFIXES: Final = (
    r"-----BEGIN [A-Z ]*PRIVATE KEY|(?:sk|rk)[-_](?:live|test|proj|ant)[-_]|whsec_|SG\.[\w-]{16}"
    r"|A[KS]IA[0-9A-Z]{16}|gh[opsru]_\w{20}|github_pat_|glpat-|xox[abeoprs]-|AIza[\w-]{35}"
    r"|npm_\w{30}|pypi-\w{16}|eyJ[\w-]{10,}\.eyJ|(?:Bearer|Basic) [\w.~+/=-]{12}"
)

#: An address with a password in it.
_URL: Final = r'://[^\s/:@"]*:[^\s/?#@"]+@'

# In JSON text: a string behind such a name, or one that begins like that.
_SECRET: Final = re.compile(
    rf'"(?:[^"\\]*[_-])?(?i:token|{_NAMES})":"[^"]'
    rf'|"\w+(?:Password|Passphrase|Secret|ApiKey|PrivateKey|SecretKey|AccessKey|Token)":"[^"]'
    rf'|[:\[,]"(?:{_PREFIXES})|{_URL}'
)

# Each enqueue pays for the search. These begin with literal text, which is found ten times as
# fast: what stands before the text is looked at only there.
_MAYBE: Final = (
    re.compile(
        rf'":"(?:(?<=(?:ord|swd|ase|ret|key|ken|ial|als|ion)":")|{_PREFIXES})', re.IGNORECASE
    ),
    re.compile(rf'\["(?:{_PREFIXES})'),
    re.compile(rf',"(?:{_PREFIXES})'),
    re.compile(_URL),
)


def find_secret(payload: str) -> str | None:
    """Return the name of the first argument that looks like a secret or has one in it, if any.

    Args:
        payload: of a job, as ``payloads.encode_payload`` returns it.
    """
    # Only a text can be a secret.
    if '":"' not in payload and "[" not in payload:
        return None
    if not any(pattern.search(payload) for pattern in _MAYBE):
        return None
    arguments = json.loads(payload).items()
    return next((name for name, value in arguments if _SECRET.search(encode({name: value}))), None)
