"""Read standard input as editors, spreadsheets and shells write it."""

from __future__ import annotations

import codecs
import re
import sys
from itertools import takewhile
from typing import Final

from django.core.management.base import CommandError

BYTE_ORDER_MARK: Final = "\ufeff"

#: UTF-32 comes first, because its little-endian mark starts with that of UTF-16.
_ENCODINGS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "utf-8",
}

#: str.splitlines() would also split at characters that a value may contain, such as U+2028.
_LINE_END: Final = re.compile(r"\r\n?|\n")


def read_lines(prompt: str, *, until_empty_line: bool = False) -> list[str]:
    """Return the lines of standard input, without line ends and byte order marks.

    On a terminal, show ``prompt``, and with ``until_empty_line`` stop at the first blank line.

    Raises:
        CommandError: the input can't be decoded.
    """
    try:
        if sys.stdin.isatty():
            sys.stderr.write(f"{prompt}\n")
            typed = iter(sys.stdin.readline, "")
            text = "".join(takewhile(str.strip, typed) if until_empty_line else typed)
        else:
            text = _read_redirected()
    except UnicodeDecodeError as error:
        raise CommandError(
            f"Standard input is not valid {error.encoding}: {error.reason}. Save it as UTF-8."
        ) from None
    # Concatenated files have a mark each.
    return [line.lstrip(BYTE_ORDER_MARK) for line in _LINE_END.split(text)]


def _read_redirected() -> str:
    if not hasattr(sys.stdin, "buffer"):
        return sys.stdin.read()
    data = sys.stdin.buffer.read()
    marked = (encoding for mark, encoding in _ENCODINGS.items() if data.startswith(mark))
    return data.decode(next(marked, sys.stdin.encoding))
