"""The rule by which an erasure matches a text.

A text matches any stored value that contains it, ignoring case, unless it is only a part of a
longer number, full name or email address. A UUID matches anywhere. It doesn't matter how
apostrophes, hyphens and spaces were typed. There are three outcomes:

- A *match* is erased: "Ann Lee" in "Dear Ann Lee,".
- A text inside a longer one is *doubtful*, and is reported but left alone: "Ann Lee" in
  "Ann Lee-Smith". So is a name or a long number with other separators, as in "Ann+Lee" or
  "202-555-0143" for 2025550143.
- It isn't even reported if the longer text is plainly something else: 1234 in 51234, or
  "ann@example.com" if a whole value is "mary.ann@example.com".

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

from ...arguments.payloads import encode
from ...schema.job_data import FIELD_NAME
from .name_marks import (
    any_marks_patterns,
    find_core,
    rough_pattern,
    same_marks_pattern,
    split_words,
    with_plain_marks,
    without_separators,
)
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

#: An email address must not follow a character of a longer address. Leading punctuation, as in
#: "'ann@example.com'", doesn't make it longer.
_ADDRESS_START: Final = (
    rf"(?:^|[^{_LETTERS}_.+'\\-]"  # the start, or a separator such as a space
    r"|\\(?![bfnrt])"  # a backslash, unless it begins an escape such as \n
    rf"|{_ESCAPES})"
    r"[_.+'-]*"  # leading punctuation
)
#: A file extension may follow an email address, but no more of a domain.
_ADDRESS_END: Final = (
    rf"(?:{_EXTENSION}"  # ".pdf"
    rf"|(?!(?:-[{_LETTERS}-]*)?\.[{_LETTERS}]))"  # or else neither ".au" nor "-shop.net"
    rf"(?![{_LETTERS}])"
)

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

#: Put before and after an address, these capture the longer address that contains it, such as
#: "mary.ann@example.com.au" for "ann@example.com". The group opens in one and closes in the other.
_LONGER_ADDRESS_START: Final = rf"(?<![{_LETTERS}_.+'-])[_.+'-]*((?:[{_LETTERS}_.+'-]*[_.+'-])?"
_LONGER_ADDRESS_END: Final = rf"(?:[.-][{_LETTERS}-]+)*)(?![{_LETTERS}])"

#: Countries with domains such as "com.au". Any other two letters may be a file extension.
_COUNTRY: Final = "ar|au|br|cn|co|eg|hk|id|il|in|jp|kr|mx|my|ng|nz|ph|pk|sg|th|tr|tw|ua|uk|vn|za"

#: If a whole value is the address plus a part such as "mary." or ".au", it is someone else's real
#: address. A part that is joined with "-" or "_" may come from a program instead.
_OTHER_PERSONS_PART: Final = re.compile(rf"[^-_]*[.+']|\.(?:{_COUNTRY})")

#: A key in the repr() of a dict, such as ``{'email':``. The group captures the name.
_FIELD_IN_REPR: Final = re.compile(rf"[{{,] ?'({FIELD_NAME})':")

#: The values whose str() is searched.
_SEARCHED_TYPES: Final = (str, int, float, Decimal, UUID, date, time, Exception)

#: What holds a value, such as ("job", 7).
Subject = tuple[str, Any]


class Texts:
    """The texts that an erasure searches for, and where it has seen them.

    Attributes:
        patterns: for each spelling, a regular expression that a matching value must contain.
        words: for each spelling, the words that such a value must contain, the longest first.
        non_ascii_patterns: a pattern without boundaries for each spelling that isn't ASCII,
            because the server may not know the cases of its letters.
        core_patterns: for ILIKE, the cores that a doubtful value may have instead of the words,
            once its separators are removed.
        rough_pattern: a regular expression that such a value must contain, with its separators.
        matches: the texts that each subject has.
    """

    def __init__(self, texts: Iterable[str]) -> None:
        self.patterns: dict[str, str] = {}
        self.words: dict[str, list[str]] = {}
        self.matches = defaultdict[Subject, set[str]](set)
        self._texts_by_spelling = defaultdict[str, set[str]](set)
        self._cores: dict[str, str] = {}
        # Each longer address that contains a searched one, with the subjects that have it.
        self._longer_addresses = defaultdict[str, set[Subject]](set)
        self._doubtful: set[Subject] = set()
        # The longer addresses that are known to be someone else's.
        self._addresses_of_others: set[str] = set()
        for text in texts:
            plain = with_plain_marks(text)
            # A letter such as "ë" may be stored as one character, or as "e" and an accent.
            composed = normalize("NFC", plain)
            decomposed = normalize("NFD", plain)
            start, end = _boundary_patterns(composed)
            for spelling in _spell(plain) | _spell(composed) | _spell(decomposed):
                pattern = same_marks_pattern(spelling, _any_case_pattern)
                self.patterns[spelling] = start + pattern + end
                self.words[spelling] = sorted(split_words(spelling), key=len, reverse=True)
                self._texts_by_spelling[spelling].add(text)
                self._cores[spelling] = find_core(spelling.upper())
        cores = sorted({core for spelling in self.patterns for core in _find_cores(spelling)})
        self.core_patterns = ["%" + re.sub(r"[\\%]", r"\\\g<0>", core) + "%" for core in cores]
        self.rough_pattern = rough_pattern(cores)
        self.non_ascii_patterns = [
            ".*".join(map(_any_case_pattern, split_words(spelling)))
            for spelling in self.patterns
            if not spelling.isascii()
        ]

    def __bool__(self) -> bool:
        return bool(self.patterns)

    def search(
        self, parts: Iterable[Any], subject: Subject, skipped_keys: Collection[str] = ()
    ) -> None:
        """Note which texts match in a subject's values, and which are doubtful.

        Args:
            parts: a decoded value and everything in it, as ``walk`` yields them.
            skipped_keys: dict keys that aren't data, such as the names of arguments. Their values
                are still searched.
        """
        if not self:
            return
        for value, is_field_name in _read_strings(parts, skipped_keys):
            for spelling in self.find_contained_spellings(value):
                self._judge(spelling, value, subject, is_field_name=is_field_name)

    def _judge(self, spelling: str, value: str, subject: Subject, *, is_field_name: bool) -> None:
        """Decide whether a spelling that occurs in a value is a match, doubtful, or neither."""
        pattern = self.patterns[spelling]
        # A dict key that looks like a field name must equal the text as a whole. It is still
        # searched because it can be data, such as a username.
        is_match = value == spelling if is_field_name else re.search(pattern, value, re.I)
        if is_match:
            self.matches[subject] |= self._texts_by_spelling[spelling]
        elif pattern.endswith(_ADDRESS_END):
            # The text is an email address, and the value has it inside a longer one.
            self._note_longer_addresses(spelling.lower(), value.lower(), subject)
        elif not (is_field_name or _is_in_other_number(spelling, value)):
            self._doubtful.add(subject)

    def find_contained_spellings(self, stored: str) -> list[str]:
        """Return the spellings that occur at all, even as part of something else."""
        folded = stored.upper()
        bare = without_separators(folded) if any(self._cores.values()) else ""
        return [
            spelling
            for spelling, words in self.words.items()
            # The first condition only saves time.
            if (
                all(word.upper() in folded for word in words)
                or ((core := self._cores[spelling]) and core in bare)
            )
            and any(
                re.search(regex, folded, re.I) for regex in any_marks_patterns(spelling.upper())
            )
        ]

    def find_doubtful(self) -> set[Subject]:
        """Return the subjects with a longer text that isn't known to be someone else's."""
        addresses_of_others = tuple(self._addresses_of_others)
        doubtful = set(self._doubtful)
        for address, subjects in self._longer_addresses.items():
            if not address.endswith(addresses_of_others):
                doubtful |= subjects
        return doubtful

    def _note_longer_addresses(self, address: str, value: str, subject: Subject) -> None:
        """Record each longer address in a value, and whether it is plainly someone else's."""
        pattern = _LONGER_ADDRESS_START + re.escape(address) + _LONGER_ADDRESS_END
        for longer in re.findall(pattern, value):
            self._longer_addresses[longer].add(subject)
            added_part = longer.replace(address, "")
            if longer == value and _OTHER_PERSONS_PART.fullmatch(added_part):
                self._addresses_of_others.add(longer)


def _find_cores(spelling: str) -> Iterable[str]:
    """Return a spelling's core, if it has one, in the cases that the C locale can't compare."""
    cases = [] if spelling.isascii() else [spelling.lower(), spelling.upper(), spelling.title()]
    return filter(None, map(find_core, [spelling, *cases]))


def _any_case_pattern(text: str) -> str:
    """Return a pattern that lists the cases of letters such as "ä", which the C locale lacks."""
    parts = []
    for letter in text:
        cases = {letter, letter.lower(), letter.upper()}
        if "\N{GREEK CAPITAL LETTER SIGMA}" in cases:
            cases |= {"\N{GREEK SMALL LETTER SIGMA}", "\N{GREEK SMALL LETTER FINAL SIGMA}"}
        non_ascii_cases = sorted(case for case in cases if len(case) == 1 and not case.isascii())
        if len(non_ascii_cases) > 1:
            parts.append(f"(?:{'|'.join(non_ascii_cases)})")
        else:
            parts.append(re.escape(letter))
    return "".join(parts)


def _boundary_patterns(text: str) -> tuple[str, str]:
    """Return the patterns for what may come before and after a text."""
    if EMAIL_ADDRESS.fullmatch(text):
        return _ADDRESS_START, _ADDRESS_END
    is_full_name = re.fullmatch(r"\w.* .*\w", text)
    before = _NAME_START if is_full_name else ""
    after = _NAME_END if is_full_name else ""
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


def _read_strings(
    parts: Iterable[Any], skipped_keys: Collection[str]
) -> Iterator[tuple[str, bool]]:
    """Yield the text of each value or key, and whether it looks like the name of a field."""
    for part in parts:
        if isinstance(part, dict):
            # Read only the keys. The dict's values come as parts of their own.
            for key in part:
                if isinstance(key, str) and key not in skipped_keys:
                    yield key, bool(re.fullmatch(FIELD_NAME, key))
        elif isinstance(part, bytes | bytearray):
            yield from _read_strings([part.decode(errors="replace")], skipped_keys)
        elif isinstance(part, str) and (parsed := _parse_if_json(part)) is not part:
            yield from _read_strings(walk(parsed), skipped_keys)
        elif isinstance(part, _SEARCHED_TYPES) and not isinstance(part, bool):
            yield from _split_at_field_names(str(part), skipped_keys)


def _split_at_field_names(text: str, skipped_keys: Collection[str]) -> Iterator[tuple[str, bool]]:
    """Like ``_read_strings``, for a text that may contain the repr() of a dict."""
    # Splitting puts the dict's field names at the odd positions, and the rest at the even ones.
    pieces = _FIELD_IN_REPR.split(text)
    for piece in pieces[::2]:
        yield piece, False
    for field_name in pieces[1::2]:
        if field_name not in skipped_keys:
            yield field_name, True


def _parse_if_json(text: str) -> Any:
    """Parse a string that holds JSON, as a step's result does. Return any other as it is."""
    with suppress(ValueError, RecursionError):
        if text.startswith(("{", "[", '"')) or text in {"null", "true", "false"}:
            return json.loads(text, parse_float=str)
    return text


def _spell(text: str) -> set[str]:
    """Return a text as it appears in a text column, in JSON and in a URL."""
    # A browser sends the line breaks of a form with a carriage return.
    spellings = spell_uuids(text) | {text.replace("\n", "\r\n")}
    if EMAIL_ADDRESS.fullmatch(text):
        spellings.add(quote(text))
    elif not text.isascii():
        # The marks are left to the patterns.
        spellings.add(quote(text, safe="' "))
    # A Celery message is JSON in a string. It escapes quotes, and letters such as "ë". Their
    # escapes differ between upper and lower case, so ignoring case wouldn't find both.
    cases = {case for form in spellings for case in (form, form.lower(), form.upper())}
    spellings |= {_strip_quotes(json.dumps(case)) for case in cases if not case.isascii()}
    spellings |= {_strip_quotes(json.dumps(form)) for form in spellings if '"' in form}
    # Any of these may be stored in a JSON column, which escapes it again.
    return spellings | {_strip_quotes(encode(form)) for form in spellings}


def _strip_quotes(json_string: str) -> str:
    return json_string[1:-1]
