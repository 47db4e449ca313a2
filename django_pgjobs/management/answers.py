"""Answers of the commands: tables and lines for people, JSON for programs."""

from __future__ import annotations

import json
import re
from argparse import ArgumentParser
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any, Final

from django.core.management.base import OutputWrapper
from django.core.serializers.json import DjangoJSONEncoder

#: Control characters but newline and tab.
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def add_json_option(parser: ArgumentParser) -> None:
    """Let a command answer in JSON."""
    parser.add_argument("--json", action="store_true", help="Print JSON, for programs.")


def as_json(facts: Any) -> str:
    """Return JSON; times in ISO 8601, durations as there."""
    return json.dumps(facts, indent=2, cls=DjangoJSONEncoder)


def printable(value: object) -> str:
    """Return text without escape sequences: an error may quote whatever a stranger has sent."""
    return _CONTROLS.sub(lambda found: ascii(found[0])[1:-1], str(value))


def write_answer(
    out: OutputWrapper, facts: Any, lines: Iterable[str], options: dict[str, Any]
) -> None:
    """Print a result: lines for people, or with ``--json`` the facts, or those of a dataclass."""
    if options["json"]:
        out.write(as_json(facts if isinstance(facts, dict | list) else asdict(facts)))
        return
    for line in lines:
        out.write(printable(line))


def write_table(
    out: OutputWrapper, titles: Sequence[str], rows: Iterable[Iterable[object]]
) -> None:
    """Print columns that are as wide as their longest value. None is printed as a dash."""
    lines = [
        list(titles),
        *(["-" if value is None else printable(value) for value in row] for row in rows),
    ]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        padded = (value.ljust(width) for value, width in zip(line, widths, strict=True))
        out.write("  ".join(padded).rstrip())
