"""Read a list of texts to erase, as people type it and as spreadsheets save it.

Messages name lines by their numbers, which keeps personal data out of logs.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import Final

from django.core.management.base import CommandError

from ..administration.operations.erasure import Person
from ..administration.privacy.texts import ADDRESS
from ..exceptions import OperationError

#: An id, a phone number or an email address, unlike a name or a title.
_IDENTIFIER: Final = re.compile(r"(?=.*[\d@])(?:\S+|[\d\s()+./-]+)")

_HEADING: Final = re.compile(
    r"(?:(?:account|add?resse?|client|contact|customer|e?[ -]?mail|employee|first|full|iban|id"
    r"|last|login|member|mobile|name|number|person|phone|recipient|surname|text|user|uuid|value)"
    r"s?[\s_:-]*){1,4}",
    re.I,
)


@dataclass(frozen=True, slots=True)
class ErasureList:
    """The lines of a list, by number.

    Attributes:
        headings: those that name a column.
        titles: those that may be a title or an unknown heading, but also a person.
    """

    persons: dict[int, Person]
    headings: list[int]
    titles: list[int]

    def confirm(self, matches: Mapping[int, set[str]]) -> dict[int, Person]:
        """Return the persons to erase, given what each line matches.

        Raises:
            CommandError: the result depends on whether a line is a title.
        """
        rest = {number: one for number, one in self.persons.items() if number not in self.titles}
        certain = {row for number in rest for row in matches[number]}
        for number in self.titles:
            if others := matches[number] - certain:
                raise CommandError(
                    f"Line {number} may be a title or a heading. Jobs and schedules that only it "
                    f"matches: {len(others):,}. Nothing was changed. Remove the line, or move it "
                    "to the end if it names a person."
                )
        return rest if self.headings else self.persons


def parse_erasure_list(lines: list[str], *, is_typed: bool) -> ErasureList:
    """Parse the lines. A list that ``is_typed`` has no title, and is confirmed at the terminal.

    Raises:
        CommandError: the list is empty, has several columns, or has an invalid text.
    """
    texts: dict[int, str] = {}
    headings: list[int] = []
    for number, line in enumerate(lines, 1):
        cells = _cells_of(line)
        if len(cells) > 1 and any(map(_HEADING.fullmatch, cells)):
            raise refuse_columns(number)
        if cells and _HEADING.fullmatch(cells[0]):
            headings.append(number)
        elif cells:
            # Without its quotes, a text such as "1234" would match more.
            is_cell = len(cells) == 1 and (headings or re.search("[@, ]", cells[0]))
            texts[number] = cells[0] if is_cell else line.strip()
    persons = {number: _person_of(number, text) for number, text in texts.items()}
    titles = [] if is_typed else _find_titles(texts, headings)
    if len(persons) == len(titles):
        raise CommandError("Standard input has no text to erase.")
    return ErasureList(persons, headings, titles)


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


def _person_of(number: int, text: str) -> Person:
    try:
        return Person(text=text)
    except OperationError as error:
        raise CommandError(f"Line {number}: {error}") from None


def _find_titles(texts: dict[int, str], headings: list[int]) -> list[int]:
    """Return the lines above the heading, or else those above the first identifier."""
    if headings:
        return [one for one in texts if one < headings[0] and "@" not in texts[one]]
    leading = list(takewhile(lambda number: not _IDENTIFIER.fullmatch(texts[number]), texts))
    if len(leading) == len(texts):
        return []
    # "Jane Doe" above jane@example.com is her name.
    addresses = filter(ADDRESS.fullmatch, texts.values())
    names = {word for one in addresses for word in _words(one.partition("@")[0])}
    return [number for number in leading if names.isdisjoint(_words(texts[number]))]


def _words(text: str) -> list[str]:
    return re.findall(r"[^\W\d_]{3,}", text.lower())
