"""Command output: tables and lines for people, JSON for scripts."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from django.core.management.base import OutputWrapper
from django.core.serializers.json import DjangoJSONEncoder

#: Control characters, and those that break a line or change the direction of the text.
_CONTROLS: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def as_json(data: Any) -> str:
    """Return indented JSON, with times and durations in ISO 8601 format."""
    return json.dumps(data, indent=2, cls=DjangoJSONEncoder)


def printable(value: object, *, keep: str = "\n\t") -> str:
    """Escape terminal control characters, because an error may quote untrusted input."""

    def escape(match: re.Match[str]) -> str:
        character = match[0]
        # ascii() returns the escape sequence in quotes.
        return character if character in keep else ascii(character)[1:-1]

    return _CONTROLS.sub(escape, str(value))


def one_line(value: object) -> str:
    """Like ``printable``, but also escape line breaks and tabs, which would split a row."""
    return printable(value, keep="")


def write_table(
    out: OutputWrapper, titles: Sequence[str], rows: Iterable[Iterable[object]]
) -> None:
    """Print columns that are as wide as their longest value. None is printed as a dash."""
    lines = [list(titles)]
    for row in rows:
        lines.append(["-" if value is None else one_line(value) for value in row])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        padded = (value.ljust(width) for value, width in zip(line, widths, strict=True))
        out.write("  ".join(padded).rstrip())
