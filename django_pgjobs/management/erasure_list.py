"""Read a list of texts to erase, as people type it and as spreadsheets save it.

Messages name lines by their numbers, which keeps personal data out of logs.
"""

from __future__ import annotations

import csv
import re
from contextlib import suppress
from typing import Final, NamedTuple

from django.core.management.base import CommandError

from ..administration.operations.erasure import Person
from ..exceptions import OperationError

#: What exports and people write in an empty cell.
_PLACEHOLDER: Final = re.compile(
    r"[\W_0]*(?:null|none|nil|nan|n/?a|\\N|blank|empty|unknown|undefined|tbd)?[\W_]*", re.I
)

_HEADING: Final = re.compile(
    r"(?:(?:account|add?resse?|client|contact|customer|e?[ -]?mail|employee|first|full|iban|id"
    r"|last|login|member|mobile|name|number|person|phone|recipient|surname|text|user|uuid|value)"
    r"s?[\s_:-]*){1,4}",
    re.I,
)


class ErasureList(NamedTuple):
    """The numbered lines: texts, headings and placeholders, and the texts above a heading."""

    persons: dict[int, Person]
    skipped: list[int]
    titles: list[int]


def parse_erasure_list(lines: list[str], *, is_typed: bool) -> ErasureList:
    """Parse the lines. A list that ``is_typed`` has no title, and is confirmed at the terminal.

    Raises:
        CommandError: the list is empty, has several columns, or has an invalid text.
    """
    persons: dict[int, Person] = {}
    skipped: list[int] = []
    titles: list[int] | None = [] if is_typed else None
    for number, line in enumerate(lines, 1):
        if not (cells := _cells_of(line)):
            continue
        if len(cells) > 1 and any(map(_HEADING.fullmatch, cells)):
            raise refuse_columns(number)
        text = cells[0] if len(cells) == 1 else line.strip()
        if titles is None and _HEADING.fullmatch(text):
            titles = [above for above, one in persons.items() if "@" not in str(one.text)]
        if _HEADING.fullmatch(text) or _PLACEHOLDER.fullmatch(text):
            skipped.append(number)
            continue
        try:
            persons[number] = Person(text=text)
        except OperationError as error:
            raise CommandError(f"Line {number}: {error}") from None
    if len(persons) == len(titles or ()):
        raise CommandError("Standard input has no text to erase.")
    return ErasureList(persons, skipped, titles or [])


def refuse_columns(number: int) -> CommandError:
    """Return the error for a line with more than one value."""
    return CommandError(
        f"Line {number} has several values. Nothing was changed. Save only the column to erase."
    )


def _cells_of(line: str) -> list[str]:
    cells = [line]
    for delimiter in ",;\t":
        with suppress(csv.Error):
            if len(cells) == 1:
                cells = next(csv.reader([line.strip()], delimiter=delimiter, strict=True))
    return [cell.strip() for cell in cells if cell.strip()]
