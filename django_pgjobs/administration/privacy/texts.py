"""The rule by which an erasure matches a text.

A text matches any stored value that contains it, ignoring case, but not as part of a longer
number, full name or email address. A UUID matches anywhere.

A text inside a longer one is *doubtful*: the erasure reports the row, but leaves it alone. For
example, "Ann Lee" is doubtful in "Ann Lee-Smith". It isn't even reported if the longer text is
plainly something else, such as a value that is the address "mary.ann@example.com" in a search for
"ann@example.com", or the number 51234 in a search for 1234.

A *spelling* is one way in which a text may be stored, such as with JSON escapes. Its pattern is
the spelling between two *boundaries*, which say what may come before and after it. The patterns
must mean the same to Python and to PostgreSQL, where the SQL fragment ``mentions`` applies them.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from typing import Any, Final
from unicodedata import normalize
from urllib.parse import quote
from uuid import UUID

from ...definitions.arguments.payloads import encode
from ...schema.job_data import FIELD_NAME
from .spellings import locate_uuids, spell_uuids
from .task_formats import walk

EMAIL_ADDRESS: Final = re.compile(r"\w[\w.+'%&=-]*@[\w-]+(?:\.[\w-]+)+")

#: The characters that continue a word: digits, and Latin, Greek and Cyrillic letters. We don't use
#: \w, which depends on the server's locale, and includes scripts without spaces between words.
_LETTERS: Final = r"0-9a-z\u00c0-\u02af\u0300-\u052f"

#: Escape sequences that end in a letter or a digit, but aren't part of the text that follows.
_ESCAPES: Final = (
    r"\\[bfnrt]|\\(?:x|u00)[0-9ab][0-9a-f]|\\u[2-9a-f][0-9a-f]{3}"  # JSON and repr()
    r"|%(?:[0-13][0-9a-f]|2[0-689acf]|[57][b-d])"  # URLs
    r"|\[[0-9;]*m"  # terminal colors
    r"|(?:^|[^a-z])b'"  # bytes
)
_EXTENSION: Final = r"\.(?:csv|docx?|eml|html?|jpe?g|jsonl?|log|pdf|png|tar|txt|xlsx?|xml|zip)"
#: The boundaries of an email address. A file extension may follow it, but no more of a domain.
_ADDRESS_START: Final = rf"(?:^|[^{_LETTERS}_.+'\\-]|\\(?![bfnrt])|{_ESCAPES})[_.+'-]*"
_ADDRESS_END: Final = rf"(?:{_EXTENSION}|(?!(?:-[{_LETTERS}-]*)?\.[{_LETTERS}]))(?![{_LETTERS}])"

#: A full name is any text with a space. A hyphen continues it: "Ann Lee" is only a part of
#: "Mary-Ann Lee" and "Ann Lee-Smith".
_HYPHEN: Final = r"[\u2010\u2011-]"
_NAME_START: Final = rf"(?:(?<![{_LETTERS}])(?<![{_LETTERS}]{_HYPHEN})|{_ESCAPES})"
_NAME_END: Final = rf"(?![{_LETTERS}])(?!{_HYPHEN}(?![0-9])[{_LETTERS}])"

#: The boundaries of a number: it must not continue with more digits or decimals.
_NUMBER_START: Final = rf"(?:(?<![0-9])(?<![0-9]\.)|{_ESCAPES})"
_NUMBER_END: Final = r"(?!\.?[0-9])"

#: Unlike a phone or account number, a short number is part of many others by chance.
_SHORT_NUMBER: Final = re.compile(r"[0-9]{1,5}")

#: Around an address, these capture the longer address that it is a part of, with whatever
#: punctuation joins to its start and to its end.
_LONGER_ADDRESS_START: Final = rf"(?<![{_LETTERS}_.+'-])[_.+'-]*((?:[{_LETTERS}_.+'-]*[_.+'-])?"
_LONGER_ADDRESS_END: Final = rf"(?:[.-][{_LETTERS}-]+)*)(?![{_LETTERS}])"

#: Countries with domains such as "com.au". Any other two letters may be a file extension.
_COUNTRY: Final = "ar|au|br|cn|co|eg|hk|id|il|in|jp|kr|mx|my|ng|nz|ph|pk|sg|th|tr|tw|ua|uk|vn|za"

#: If a whole value is the address plus a part such as "mary." or ".au", it is someone else's real
#: address. A part that is joined with "-" or "_" may come from a program instead.
_OTHER_PERSONS_PART: Final = re.compile(rf"[^-_]*[.+']|\.(?:{_COUNTRY})")

_FIELD_IN_REPR: Final = re.compile(rf"[{{,] ?'({FIELD_NAME})':")

#: What holds a value, such as ("job", 7).
Subject = tuple[str, Any]


class Texts:
    """The texts that an erasure searches for, and where it has seen them.

    Attributes:
        patterns: for each spelling, a regular expression that a matching value must contain.
        non_ascii: a pattern without boundaries for each spelling that isn't ASCII, because the
            server may not know the cases of its letters.
        matches: the texts that each subject has.
    """

    def __init__(self, texts: Iterable[str]) -> None:
        self.patterns: dict[str, str] = {}
        self.matches = defaultdict[Subject, set[str]](set)
        # For each spelling, the texts that it stands for.
        self._texts = defaultdict[str, set[str]](set)
        # Each longer address that contains a searched one, with the subjects that have it.
        self._longer_addresses = defaultdict[str, set[Subject]](set)
        self._doubtful: set[Subject] = set()
        # The longer addresses that are known to be someone else's.
        self._others_addresses: set[str] = set()
        for text in texts:
            composed = normalize("NFC", text)
            start, end = _boundary_patterns(composed)
            for spelling in _spell(text) | _spell(composed) | _spell(normalize("NFD", text)):
                self.patterns[spelling] = start + _in_any_case(spelling) + end
                self._texts[spelling].add(text)
        self.non_ascii = [_in_any_case(text) for text in self.patterns if not text.isascii()]

    def __bool__(self) -> bool:
        return bool(self.patterns)

    def search(self, parts: Iterable[Any], subject: Subject, names: Collection[str] = ()) -> None:
        """Record which texts occur in the parts that ``walk`` yields.

        Keys that are in ``names``, the names of arguments, aren't searched.
        """
        if not self:
            return
        for value, is_field in _read_values(parts, names):
            for spelling in self.find_contained_spellings(value):
                pattern = self.patterns[spelling]
                # A dict key that looks like a field name must equal the text as a whole. It is
                # still searched because it can be data, such as a username.
                is_match = value == spelling if is_field else re.search(pattern, value, re.I)
                if is_match:
                    self.matches[subject] |= self._texts[spelling]
                elif pattern.endswith(_ADDRESS_END):
                    # The text is an email address, and the value has it inside a longer one.
                    self._note_longer_addresses(spelling.lower(), value.lower(), subject)
                elif not (is_field or _is_in_other_number(spelling, value)):
                    self._doubtful.add(subject)

    def find_contained_spellings(self, stored: str) -> list[str]:
        """Return the spellings that occur at all, even as part of something else."""
        folded = stored.upper()
        return [spelling for spelling in self.patterns if spelling.upper() in folded]

    def find_doubtful(self) -> set[Subject]:
        """Return the subjects with a longer text that isn't known to be someone else's."""
        others_addresses = tuple(self._others_addresses)
        doubtful = set(self._doubtful)
        for address, subjects in self._longer_addresses.items():
            if not address.endswith(others_addresses):
                doubtful |= subjects
        return doubtful

    def _note_longer_addresses(self, address: str, value: str, subject: Subject) -> None:
        """Record each longer address in a value, and whether it is plainly someone else's."""
        pattern = _LONGER_ADDRESS_START + re.escape(address) + _LONGER_ADDRESS_END
        for longer in re.findall(pattern, value):
            self._longer_addresses[longer].add(subject)
            if longer == value and _OTHER_PERSONS_PART.fullmatch(longer.replace(address, "")):
                self._others_addresses.add(longer)


def _in_any_case(text: str) -> str:
    """Return a pattern that lists the cases of letters such as "ä", which the C locale lacks."""
    parts = []
    for letter in text:
        cases = {letter, letter.lower(), letter.upper()}
        if "\N{GREEK CAPITAL LETTER SIGMA}" in cases:
            cases |= {"\N{GREEK SMALL LETTER SIGMA}", "\N{GREEK SMALL LETTER FINAL SIGMA}"}
        listed = sorted(case for case in cases if len(case) == 1 and not case.isascii())
        parts.append(f"(?:{'|'.join(listed)})" if len(listed) > 1 else re.escape(letter))
    return "".join(parts)


def _boundary_patterns(text: str) -> tuple[str, str]:
    """Return the patterns for what may come before and after a text."""
    if EMAIL_ADDRESS.fullmatch(text):
        return _ADDRESS_START, _ADDRESS_END
    is_name = re.fullmatch(r"\w.* .*\w", text)
    before = _NAME_START if is_name else ""
    after = _NAME_END if is_name else ""
    if text[0].isdigit():
        before = _NUMBER_START
    if text[-1].isdigit():
        after = _NUMBER_END
    # A UUID needs no boundary, even if it starts or ends with a digit.
    for start, end in locate_uuids(text):
        if start == 0:
            before = ""
        if end == len(text):
            after = ""
    return before, after


def _is_in_other_number(text: str, value: str) -> bool:
    """Return whether a text is a short number, and the value has it only in different numbers."""
    if not _SHORT_NUMBER.fullmatch(text):
        return False
    # These may still mean the same number: "01234", "1234.00" or "1234.2.pdf" for 1234.
    padded = rf"0*{text}(?:\.0+)?{_NUMBER_END}"
    file_name = rf"{text}(?:\.[0-9]+)+{_EXTENSION}"
    return not re.search(rf"{_NUMBER_START}(?:{padded}|{file_name})", value, re.I)


def _read_values(parts: Iterable[Any], names: Collection[str]) -> Iterator[tuple[str, bool]]:
    """Yield the text of each value or key, and whether it looks like the name of a field."""
    for part in parts:
        if isinstance(part, dict):
            keys = (key for key in part if isinstance(key, str) and key not in names)
            yield from ((key, bool(re.fullmatch(FIELD_NAME, key))) for key in keys)
        elif isinstance(part, bytes | bytearray):
            yield from _read_values([part.decode(errors="replace")], names)
        elif isinstance(part, str) and (parsed := _parse(part)) is not part:
            yield from _read_values(walk(parsed), names)
        elif isinstance(part, str | int | float | Decimal | UUID | date | time | Exception):
            # The text may contain the repr() of a dict. Splitting it puts the dict's field names
            # at the odd positions, and the text between them at the even ones.
            pieces = [] if isinstance(part, bool) else _FIELD_IN_REPR.split(str(part))
            yield from ((piece, False) for piece in pieces[::2])
            yield from ((piece, True) for piece in pieces[1::2] if piece not in names)


def _parse(text: str) -> Any:
    """Parse a string that holds JSON, as a step's result does. Return any other as it is."""
    with suppress(ValueError, RecursionError):
        if text.startswith(("{", "[", '"')) or text in {"null", "true", "false"}:
            return json.loads(text, parse_float=str)
    return text


def _spell(text: str) -> set[str]:
    """Return a text as it appears in a text column, in JSON and, for an address, in a URL."""
    texts = spell_uuids(text) | ({quote(text)} if EMAIL_ADDRESS.fullmatch(text) else set())
    # A Celery message is JSON in a string, and escapes letters such as "ë" in either case.
    cases = {case for spelling in texts for case in (spelling, spelling.lower(), spelling.upper())}
    texts |= {json.dumps(case)[1:-1] for case in cases if not case.isascii()}
    texts |= {json.dumps(spelling)[1:-1] for spelling in texts if '"' in spelling}
    return texts | {encode(spelling)[1:-1] for spelling in texts}
