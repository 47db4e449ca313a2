"""The rule by which an erasure matches a text.

A text matches anywhere and in any case, with two exceptions: a whole email address isn't part of a
longer address, and a word isn't the name of an argument or a field. The patterns here mean the
same to Python and to PostgreSQL, where the fragment ``mentions`` applies them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from typing import Final
from unicodedata import normalize
from urllib.parse import quote

from ...definitions.arguments.payloads import encode
from ...job_data import FIELD_NAME
from .spellings import spell_uuids

ADDRESS: Final = re.compile(r"\w[\w.+'%&=-]*@[\w-]+(?:\.[\w-]+)+")

#: Not \w, which depends on the server's locale, and includes scripts without spaces between words.
_LETTERS: Final = r"0-9a-z\u00c0-\u02af\u0300-\u052f"

#: What ends in a letter or a digit, but isn't part of an address that follows.
_ESCAPES: Final = (
    r"\\[bfnrt]|\\(?:x|u00)[0-9ab][0-9a-f]|\\u[2-9a-f][0-9a-f]{3}"  # JSON and repr()
    r"|%(?:[0-13][0-9a-f]|2[0-689acf]|[57][b-d])"  # URLs
    r"|\[[0-9;]*m"  # terminal colors
    r"|(?:^|[^a-z])b'"  # bytes
)
_START: Final = rf"(?:^|[^{_LETTERS}_.+'\\-]|\\(?![bfnrt])|{_ESCAPES})[_.+'-]*"
_END: Final = rf"(?![{_LETTERS}]|(?:-[{_LETTERS}-]*)?\.[{_LETTERS}])"

_WORD: Final = re.compile(r"\w+", re.ASCII)


class Texts:
    """The texts that an erasure searches for.

    Attributes:
        patterns: a regular expression for each spelling. Only a value that contains the spelling
            can match it, which is much faster to check.
    """

    def __init__(self, texts: Iterable[str]) -> None:
        self.patterns: dict[str, str] = {}
        for text in texts:
            composed = normalize("NFC", text)
            start, end = (_START, _END) if ADDRESS.fullmatch(composed) else ("", "")
            spellings = _spell(text) | _spell(composed) | _spell(normalize("NFD", text))
            self.patterns |= {one: start + re.escape(one) + end for one in spellings}

    def __bool__(self) -> bool:
        return bool(self.patterns)

    def is_in(self, stored: str, names: Collection[str] = ()) -> bool:
        """Return whether text or JSON has one of the texts. ``names`` are those of arguments."""
        return any(
            _has_word(stored, one, names)
            if _WORD.fullmatch(one)
            else re.search(self.patterns[one], stored, re.I)
            for one in self.find_parts(stored)
        )

    def find_parts(self, stored: str) -> list[str]:
        """Return the spellings that occur at all, even as part of something else."""
        folded = stored.upper()
        return [one for one in self.patterns if one.upper() in folded]


def _has_word(stored: str, word: str, names: Collection[str]) -> bool:
    # The key of a dict can be data, such as a username.
    if word not in names and re.search(rf"[\"']{word}\\*[\"']:", stored):
        return True
    for name in names:
        if word.upper() in name.upper():
            stored = re.sub(rf"[\"']{re.escape(name)}\\*[\"']:", " ", stored)
    return word.upper() in re.sub(FIELD_NAME, " ", stored).upper()


def _spell(text: str) -> set[str]:
    """Return a text as it appears in a text column, in JSON and, for an address, in a URL."""
    texts = spell_uuids(text) | ({quote(text)} if ADDRESS.fullmatch(text) else set())
    # A Celery message is JSON in a string, and escapes letters such as "ë" in either case.
    cases = {case for one in texts for case in (one, one.lower(), one.upper())}
    texts |= {json.dumps(case)[1:-1] for case in cases if not case.isascii()}
    texts |= {json.dumps(one)[1:-1] for one in texts if '"' in one}
    return texts | {encode(one)[1:-1] for one in texts}
