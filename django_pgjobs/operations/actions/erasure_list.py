"""Read a list of texts to erase, as people type it and as spreadsheets save it, and review it.

Messages name lines by their numbers, which keeps personal data out of logs. Each line's text is
wrapped in a ``Person``, which describes whose data to search for. An address is always an email
address.

A *heading* is the name of a column, such as "Email". A *placeholder* stands for an empty cell,
such as "n/a". Neither is erased, unless the operator confirms the line with ``--confirm-line``.

Erasing a heading such as "Kunde" would erase every job that contains the word, and no word list
has every heading in every language. So ``ListReview`` judges a line by the jobs that it matches.
It is suspicious if it is unlike the other lines, such as a word in a list of email addresses, and
it matches jobs that neither the ordinary lines nor the command's other options select.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple, TypeVar
from unicodedata import normalize

from django.core.management.base import CommandError

from ...conf import first_shard
from ...exceptions import OperationError
from ...shards import on_shard
from ..privacy.addressees import find_addressees
from ..privacy.blanks import is_blank
from ..privacy.task_search import CELERY_RESULT
from ..privacy.texts import EMAIL_ADDRESS, Subject
from .erasure import Person, find_matches, find_selected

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

#: A word with a digit, a phone number or an IBAN.
_ID: Final = re.compile(r"(?=.*\d)(?:\S+|[\d\s()+./-]+|[A-Z]{2}\d\d(?: [A-Z\d]{1,4}){3,})")
_DATE: Final = re.compile(r"\d{4}-\d\d(?:-\d\d)?|(?:[HQ]?\d\d?[./-]){0,2}(?:19|20)\d\d")

_DELIMITERS: Final = ",;\t"

#: A delimiter as a spreadsheet writes it. The comma in "Lee, Ann" is followed by a space.
_DELIMITER: Final = re.compile(r"[;\t]|,\S")

#: A phone number, an IBAN or a UUID has at least this many digits, and a heading has fewer.
_DIGITS_OF_LONG_ID: Final = 7

#: A shard's alias, and a job, a schedule or a Celery result on it, such as ``("job", 7)``.
Match = tuple[str, Subject]

_Key = TypeVar("_Key")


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
            raise _refuse_lines({number: "is above the heading"})
    # So may a first line that is set apart, in any language.
    if (title := _find_set_apart(lines, texts)) in entries and title in unconfirmed:
        raise _refuse_lines({title: "is above an empty row"})
    if not (entries or may_be_empty):
        raise CommandError("Standard input has no text to erase.")
    return ErasureList(entries, skipped, confirmed)


def _find_set_apart(lines: list[str], texts: dict[int, str]) -> int:
    """Return the first line's number if it has words, and the only gap follows it. Else 0."""
    first = min(texts, default=0)
    last = max(texts, default=0)
    gaps = [number for number in texts if number < last and not lines[number].strip(',;\t "')]
    return (
        first if gaps == [first] and not (_is_address(texts[first]) or _is_id(texts[first])) else 0
    )


def _refuse_lines(problems: dict[int, str]) -> CommandError:
    """Return the error for lines that may not be a person's data, given each line's problem."""
    numbers = sorted(problems)
    sentences = " ".join(f"Line {number} {problems[number]}." for number in numbers)
    return CommandError(
        f"{sentences} Nothing was changed. Remove a heading, a title or a total from the list. "
        f"Confirm a line that names a person, as in --confirm-line {numbers[0]}."
    )


def _refuse_columns(number: int) -> CommandError:
    """Return the error for a line with more than one value."""
    return CommandError(
        f"Line {number} has several values. Nothing was changed. Save only the column to erase."
    )


def _read_column(lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yield the first line's number and the text of each row that isn't empty."""
    # A cell with a line break is recognized only with the file's own delimiter.
    for number, line in min((_split_rows(lines, mark) for mark in _DELIMITERS), key=len).items():
        cells = _split_cells(line)
        is_unread = cells == [line.strip()]
        if is_unread and ("\n" in line or (line.lstrip()[:1] == '"' and line.count('"') % 2)):
            raise CommandError(
                f"Line {number} has a quote that isn't closed. Nothing was changed."
            )
        if len(cells) == 1:
            yield number, cells[0]
        elif any(map(_HEADING.fullmatch, cells)):
            raise _refuse_columns(number)
        elif cells:
            # Keep the line whole: it may be one value with a comma, such as "Lee, Ann".
            yield number, line.strip()


def _split_rows(lines: list[str], delimiter: str) -> dict[int, str]:
    """Return the text of each CSV row, by the number of its first line."""
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=True)
    rows = {}
    start = 0
    try:
        for _cells in reader:
            rows[start + 1] = "\n".join(lines[start : reader.line_num])
            start = reader.line_num
    except csv.Error as error:
        raise CommandError(f"Line {start + 1} is not CSV: {error}. Nothing was changed.") from None
    return rows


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
    for delimiter in _DELIMITERS:
        with suppress(csv.Error):
            if len(cells) == 1:
                cells = next(csv.reader([line.strip()], delimiter=delimiter, strict=True))
    return [cell.strip() for cell in cells if cell.strip()]


def _split_values(text: str) -> Iterator[Person]:
    """Yield the values that a line may consist of: its address, cells, and a cell's lines."""
    address = EMAIL_ADDRESS.search(text)
    values = {address[0]} if address else set()
    cells = _split_cells(text)
    if address or _DELIMITER.search(text) or any(map(_is_id, cells)):
        values.update(cells)
    values.update(map(str.strip, text.split("\n")))
    for value in values - {text}:
        # Skip what can't be a person's data, such as a text that is too short.
        with suppress(OperationError):
            if not _PLACEHOLDER.fullmatch(value):
                yield Person(text=value)


class ListReview:
    """What each line of a list matches. Each check raises CommandError if it fails.

    Args:
        other_persons: the persons that the command's other options name.
        aliases: the shards to search.
    """

    def __init__(
        self, erasure_list: ErasureList, other_persons: list[Person], aliases: list[str]
    ) -> None:
        self._list = erasure_list
        self._other_persons = other_persons
        self._aliases = aliases
        self.matches = self._find_matches(erasure_list.entries)
        self.unmatched = [number for number in erasure_list.entries if not self.matches[number]]

    def check_columns(self) -> None:
        """Refuse a line that matches nothing as a whole, if one of its values does."""
        # Such a line has several columns, as in "Ann Lee, 1042" or "Ann Lee ann@example.com".
        values = {
            (number, index): person
            for number in self.unmatched
            for index, person in enumerate(_split_values(self._list.entries[number].text or ""))
        }
        for (number, _index), matches in self._find_matches(values).items():
            if matches and "\n" in (self._list.entries[number].text or ""):
                raise CommandError(
                    f"The cell on line {number} matches nothing, but one of its lines does. "
                    "Nothing was changed. Remove the cell, or keep only what names the person."
                )
            if matches:
                raise _refuse_columns(number)

    def check_entries(self) -> None:
        """Refuse the lines that are unlike the others, and may select other people's jobs."""
        problems = {}
        for number, extra in self._find_added_matches(_find_non_ids(self._list)).items():
            problems[number] = f"is unlike the other lines, and adds {len(extra):,} matches"
        for number, extra in self._find_added_matches(_find_non_addresses(self._list)).items():
            if self._has_several_addressees(extra):
                problems[number] = (
                    f"is not an address, and adds {len(extra):,} matches with several addresses "
                    "that are not on the list"
                )
        if problems:
            raise _refuse_lines(problems)

    def _find_added_matches(self, numbers: list[int]) -> dict[int, set[Match]]:
        """Return what each of these lines adds to the rest of the erasure, if anything."""
        # Compare with the ordinary lines only. Two suspicious lines, such as a title and a
        # heading, may match the same jobs, and would then hide each other.
        ordinary_lines = self._list.entries.keys() - numbers
        ordinary_matches = {match for number in ordinary_lines for match in self.matches[number]}
        added = {}
        for number in numbers:
            extra = self.matches[number] - ordinary_matches
            # Check this first, because ``_selected_by_options`` takes another search.
            if not extra:
                continue
            if only_from_line := extra - self._selected_by_options:
                added[number] = only_from_line
        return added

    @cached_property
    def _selected_by_options(self) -> set[Match]:
        """The jobs and schedules that the command's other options, such as --tag, select."""
        selected: set[Match] = set()
        if self._other_persons:
            for alias in self._aliases:
                with on_shard(alias):
                    selected.update(
                        (alias, subject) for subject in find_selected(self._other_persons)
                    )
        return selected

    def _has_several_addressees(self, matches: set[Match]) -> bool:
        """Return whether the matches are addressed to more than one email address."""
        addresses = set()
        for alias in self._aliases:
            subjects = [subject for shard, subject in matches if shard == alias]
            with on_shard(alias):
                for address in find_addressees(subjects):
                    addresses.add(address)
                    if len(addresses) > 1:
                        return True
        return False

    def _find_matches(self, persons: dict[_Key, Person]) -> dict[_Key, set[Match]]:
        """Search all shards, and return what each person matches, under the same keys."""
        matches: dict[_Key, set[Match]] = {line: set() for line in persons}
        if not persons:
            return matches
        for alias in self._aliases:
            with on_shard(alias):
                subjects_by_person = find_matches(list(persons.values()))
            for line, subjects in zip(persons, subjects_by_person, strict=True):
                for kind, key in subjects:
                    # File a Celery result under the first shard, so that it counts once. The
                    # search of every shard finds the same results.
                    shard = first_shard() if kind == CELERY_RESULT else alias
                    matches[line].add((shard, (kind, key)))
        return matches


def find_lines_to_check(erasure_list: ErasureList) -> list[int]:
    """Return the lines that may be erased only after ``check_entries``."""
    return sorted({*_find_non_addresses(erasure_list), *_find_non_ids(erasure_list)})


def _find_non_addresses(erasure_list: ErasureList) -> list[int]:
    return _find_unlike(erasure_list, _is_address)


def _find_non_ids(erasure_list: ErasureList) -> list[int]:
    """Return the lines that are neither an address nor an id.

    In a list with email addresses, only a long id, such as a phone number, counts as one.
    """
    if any(_is_address(person.text or "") for person in erasure_list.entries.values()):
        return _find_unlike(erasure_list, lambda text: _is_address(text) or _is_long_id(text))
    return _find_unlike(erasure_list, _is_id)


def _find_unlike(erasure_list: ErasureList, is_usual: Callable[[str], bool]) -> list[int]:
    """Return the unconfirmed lines that aren't usual. If no line is usual, none stands out."""
    entries = erasure_list.entries
    unlike = [number for number, person in entries.items() if not is_usual(person.text or "")]
    if len(unlike) == len(entries):
        return []
    return [number for number in unlike if number not in erasure_list.confirmed]


def _is_address(text: str) -> bool:
    return bool(EMAIL_ADDRESS.search(normalize("NFC", text)))


def _is_id(text: str) -> bool:
    return bool(_ID.fullmatch(text) and not _DATE.fullmatch(text))


def _is_long_id(text: str) -> bool:
    return _is_id(text) and sum(map(str.isdigit, text)) >= _DIGITS_OF_LONG_ID
