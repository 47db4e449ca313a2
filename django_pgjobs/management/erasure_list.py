"""Read a list of texts to erase, as people type it and as spreadsheets save it.

Messages name lines by their numbers, which keeps personal data out of logs.

A *heading* is the name of a column, such as "Email". A *placeholder* stands for an empty cell,
such as "n/a". Neither is erased, unless the operator confirms the line with ``--confirm-line``.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from django.core.management.base import CommandError

from ..exceptions import OperationError
from ..operations.actions.erasure import Person
from ..operations.privacy.blanks import is_blank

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

#: An id or a phone number that an export has taken for a number, such as 1042.0 or 4.91701E+11.
_REFORMATTED_ID: Final = re.compile(r"\d+[.,]00?|\d[.,]\d+E\+\d+", re.I)


class ErasureList(NamedTuple):
    """The lines of a list, by number.

    Attributes:
        entries: the texts to erase.
        skipped: headings and placeholders.
        confirmed: the lines that the operator has confirmed to be a person's data.
    """

    entries: dict[int, Person]
    skipped: list[int]
    confirmed: Collection[int] = ()


def parse_erasure_list(
    lines: list[str], *, confirmed: Collection[int] = (), may_be_empty: bool = False
) -> ErasureList:
    """Sort the lines into texts to erase, and headings or placeholders.

    Args:
        confirmed: the line numbers given with ``--confirm-line``.
        may_be_empty: accept a list without any text.

    Raises:
        CommandError: the list is empty, has several columns, a title or an invalid text, or lacks
            a confirmed line.
    """
    texts = dict(_read_column(lines))
    if missing := set(confirmed).difference(texts):
        raise CommandError(f"--confirm-line: the list has no text on line {min(missing)}.")
    unconfirmed = {number: text for number, text in texts.items() if number not in confirmed}
    headings = [number for number, text in unconfirmed.items() if _HEADING.fullmatch(text)]
    placeholders = [number for number, text in unconfirmed.items() if _PLACEHOLDER.fullmatch(text)]
    skipped = sorted(headings + placeholders)
    for number, text in unconfirmed.items():
        if number not in skipped and _REFORMATTED_ID.fullmatch(text):
            raise CommandError(
                f"Line {number} has a decimal point, so it wouldn't match an id. Nothing was "
                f"changed. Save the column as text, or pass --confirm-line {number}."
            )
    entries = {
        number: _parse_person(number, texts[number]) for number in texts if number not in skipped
    }
    # A line above the first heading may be a title, such as the name of the export.
    for number in range(min(headings, default=0)):
        if number in entries and number in unconfirmed and "@" not in texts[number]:
            raise refuse_lines({number: "is above the heading"})
    if not (entries or may_be_empty):
        raise CommandError("Standard input has no text to erase.")
    return ErasureList(entries, skipped, confirmed)


def refuse_lines(problems: dict[int, str]) -> CommandError:
    """Return the error for lines that may not be a person's data, given each line's problem."""
    numbers = sorted(problems)
    sentences = " ".join(f"Line {number} {problems[number]}." for number in numbers)
    return CommandError(
        f"{sentences} Nothing was changed. Remove a heading, a title or a total from the list. "
        f"Confirm a line that names a person, as in --confirm-line {numbers[0]}."
    )


def refuse_columns(number: int) -> CommandError:
    """Return the error for a line with more than one value."""
    return CommandError(
        f"Line {number} has several values. Nothing was changed. Save only the column to erase."
    )


def _read_column(lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that isn't empty."""
    for number, line in enumerate(lines, 1):
        cells = _split_cells(line)
        if len(cells) == 1:
            yield number, cells[0]
        elif any(map(_HEADING.fullmatch, cells)):
            raise refuse_columns(number)
        elif cells:
            # Keep the line whole: it may be one value with a comma, such as "Lee, Ann".
            yield number, line.strip()


def _parse_person(number: int, text: str) -> Person:
    try:
        # A confirmed "None" is a name, but Person would reject it as blank. Searches ignore
        # case, so the uppercase text finds the same jobs.
        return Person(text=text.upper() if is_blank(text) else text)
    except OperationError as error:
        raise CommandError(f"Line {number}: {error} If it is a heading, remove it.") from None


def _split_cells(line: str) -> list[str]:
    """Return a line's nonblank cells, split at the first delimiter that gives several."""
    cells = [line]
    for delimiter in ",;\t":
        with suppress(csv.Error):
            if len(cells) == 1:
                cells = next(csv.reader([line.strip()], delimiter=delimiter, strict=True))
    return [cell.strip() for cell in cells if cell.strip()]
