"""Read standard input as editors, spreadsheets and shells write it."""

from __future__ import annotations

import re
import sys
from argparse import ArgumentParser, ArgumentTypeError
from itertools import takewhile
from typing import Final

from django.core.management.base import CommandError

BYTE_ORDER_MARK: Final = "\ufeff"

#: str.splitlines() would also split at characters that a value may contain, such as U+2028.
_LINE_END: Final = re.compile(r"\r\n?|\n")

_ADVICE: Final = (
    'Save the file as UTF-8 (in a spreadsheet, "CSV UTF-8"), or name its encoding with '
    "--encoding: windows-1252 in Western Europe, windows-1250 in Central Europe, utf-16, or "
    "another."
)


def add_encoding_option(parser: ArgumentParser) -> None:
    """Add ``--encoding``, whose value is for ``read_lines``."""
    parser.add_argument(
        "--encoding",
        type=_encoding,
        default="utf-8",
        help="The encoding of standard input, such as windows-1252. Defaults to UTF-8.",
    )


def _encoding(name: str) -> str:
    try:
        "a".encode(name)
    except (LookupError, ValueError):
        raise ArgumentTypeError(f"must be a name such as windows-1252, not {name!r}") from None
    return name


def read_lines(prompt: str, encoding: str, *, until_empty_line: bool = False) -> list[str]:
    """Return the lines of standard input, without line ends and byte order marks.

    On a terminal, show ``prompt``, and with ``until_empty_line`` stop at the first blank line.

    Raises:
        CommandError: the input can't be decoded, or has a NUL character.
    """
    if sys.stdin.isatty():
        sys.stderr.write(f"{prompt}\n")
        typed = iter(sys.stdin.readline, "")
        text = "".join(takewhile(str.strip, typed) if until_empty_line else typed)
    elif hasattr(sys.stdin, "buffer"):
        text = _decode(sys.stdin.buffer.read(), encoding)
    else:
        text = sys.stdin.read()
    # UTF-16 without a byte order mark is often valid UTF-8, with a NUL beside each letter.
    if "\0" in text:
        number = len(_LINE_END.split(text.partition("\0")[0]))
        raise CommandError(f"Line {number} has a NUL character. {_ADVICE}")
    # Concatenated files have a mark each.
    return [line.lstrip(BYTE_ORDER_MARK) for line in _LINE_END.split(text)]


def _decode(data: bytes, encoding: str) -> str:
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        number = len(_LINE_END.split(data[: error.start].decode(encoding, "replace")))
        raise CommandError(f"Line {number} is not valid {encoding}. {_ADVICE}") from None
