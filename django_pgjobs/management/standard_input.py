"""Read standard input as editors, spreadsheets and shells write it."""

from __future__ import annotations

import re
import sys
from itertools import takewhile
from math import inf
from typing import Final

from django.core.management.base import CommandError

BYTE_ORDER_MARK: Final = "\ufeff"

#: In order of preference. With more candidates, short Windows-1252 files are often misread.
_ENCODINGS: Final = ["utf_8", "utf_16", "utf_32", "cp1252"]

#: Windows-1252 text that the library finds messier than this is probably in another code page.
_MAX_CHAOS: Final = 0.2

#: str.splitlines() would also split at characters that a value may contain, such as U+2028.
_LINE_END: Final = re.compile(r"\r\n?|\n")


def read_lines(prompt: str, *, until_empty_line: bool = False) -> list[str]:
    """Return the lines of standard input, without line ends and byte order marks.

    On a terminal, show ``prompt``, and with ``until_empty_line`` stop at the first blank line.

    Raises:
        CommandError: the input can't be decoded.
    """
    if sys.stdin.isatty():
        sys.stderr.write(f"{prompt}\n")
        typed = iter(sys.stdin.readline, "")
        text = "".join(takewhile(str.strip, typed) if until_empty_line else typed)
    elif hasattr(sys.stdin, "buffer"):
        text = _decode(sys.stdin.buffer.read())
    else:
        text = sys.stdin.read()
    # Concatenated files have a mark each.
    return [line.lstrip(BYTE_ORDER_MARK) for line in _LINE_END.split(text)]


def _decode(data: bytes) -> str:
    # Every command imports this module, and few read standard input.
    from charset_normalizer import from_bytes  # noqa: PLC0415

    # Not best(), which takes some short UTF-8 texts, such as "b=°", for Windows-1252.
    matches = from_bytes(data, cp_isolation=_ENCODINGS, threshold=inf, preemptive_behaviour=False)
    match = min(matches, key=lambda match: _ENCODINGS.index(match.encoding), default=None)
    is_garbled = match is not None and match.encoding == "cp1252" and match.chaos > _MAX_CHAOS
    if match is None or is_garbled or "\0" in str(match):
        raise CommandError(
            "Standard input has an unclear encoding or a NUL character. Save it as UTF-8 text."
        )
    return str(match)
