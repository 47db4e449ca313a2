"""Recognize a name however its apostrophes, hyphens and spaces were typed.

A phone types a curly apostrophe, a word processor turns a hyphen into a dash, and pasted text has
no-break or doubled spaces. These are *marks*, and each has a *plain* form in ASCII. The *words* of
a text are what stands between its marks. The patterns mean the same to Python and to PostgreSQL.

People and programs also add and omit *separators*: marks, and punctuation as in a phone number or
a file name. The *core* of a text is what all such ways to write it have in common.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

#: For each plain mark, the other characters that people type for it.
_VARIANTS: Final = {
    "'": "`\xb4\u02bb\u02bc\u2018\u2019\u2032\uff07",
    "-": "\u2010\u2011\u2012\u2013\u2014\u2212\uff0d",
    " ": "\xa0\u2002\u2003\u2007\u2009\u200a\u202f\u3000",
}

#: How ``repr()`` and HTML write them.
_OTHER_ESCAPES: Final = {
    "'": r"\\{1,4}(?:'|xb4)|&(?:#x27|#0?39|apos|rsquo);",
    "-": r"&ndash;",
    " ": r"\\{1,4}xa0|&nbsp;",
}

_TO_PLAIN: Final = {ord(variant): mark for mark in _VARIANTS for variant in _VARIANTS[mark]}

#: A plain mark that is neither the first character nor the last. The group captures it.
_INNER_MARK: Final = re.compile(r"(?<=.)(['\- ])(?=.)", re.S)


def _mark_pattern(mark: str, *, with_plain: bool = True) -> str:
    """Return a pattern for a mark and its variants, also as JSON escapes."""
    escapes = [f"u{ord(variant):04x}" for variant in _VARIANTS[mark]]
    characters = "".join(f"\\{escape}" for escape in escapes) + (mark if with_plain else "")
    return rf"(?:[{characters}]|\\{{1,4}}(?:{'|'.join(escapes)})|{_OTHER_ESCAPES[mark]})"


_PATTERNS: Final = {
    "'": _mark_pattern("'"),
    "-": _mark_pattern("-"),
    " ": _mark_pattern(" ") + "+",
}

#: Any mark, tab or line break.
_ANY_MARK: Final = rf"(?:{'|'.join(map(_mark_pattern, _VARIANTS))}|[\t\r\n]|\\{{1,4}}[trn])"

#: The common separators. PostgreSQL removes them much faster with translate() than by a pattern.
PLAIN_SEPARATORS: Final = ".'- \t\r\n+_/()"

#: Matches, ignoring case, all others: the variants of marks, and escapes as in JSON or a URL.
RARE_SEPARATORS: Final = (
    "|".join(_mark_pattern(mark, with_plain=False) for mark in _VARIANTS)
    + r"|\\{1,4}[trn]|%(?:25)?2[07-9bdf]|%c2%(?:a0|b4)|%e2%80%9[0-489]"
)

#: The lookahead only saves time.
_SEPARATOR: Final = f"(?:(?![a-z0-9])(?:{RARE_SEPARATORS}|[{re.escape(PLAIN_SEPARATORS)}]))"

#: Any separators or none, but not the period that ends a sentence. Only Python reads this.
_GAP: Final = rf"(?:(?!(?<=[^\W\d]{{2}})\.\s){_SEPARATOR})*+"

#: Any separators, and more: anything but ASCII letters and digits, and whatever may be an escape.
_ROUGH_GAP: Final = r"(?:[^a-z0-9]|[\\%&][#a-z0-9]+)*"

#: A rough pattern takes this many characters of each core. More would only make it slower.
_ROUGH_LENGTH: Final = 8

#: With more alternatives, a rough pattern costs PostgreSQL about as much as it saves.
_MOST_ALTERNATIVES: Final = 20

#: With other separators, a shorter number means something else, as 10.42 and 1042 do.
_SHORTEST_NUMBER: Final = 7

#: A number that starts with a country code or a zero, either of which may replace the other.
_WITH_DIALING_PREFIX: Final = re.compile(r"\(?[+0][0-9 ./()-]+")

#: How many of its last digits identify such a number.
_LOCAL_DIGITS: Final = 8

#: The edges of a word. An escape sequence before it may end in a letter.
_WORD_START: Final = r"(?:(?<![^\W\d_])|(?<=%\d.)|(?<=\\.))"
_WORD_END: Final = r"(?![^\W\d_])"


def with_plain_marks(text: str) -> str:
    """Return a text with plain marks and single spaces."""
    return re.sub(" {2,}", " ", text.translate(_TO_PLAIN))


def split_words(plain: str) -> list[str]:
    """Return the words of a text with plain marks. Every way to type the text has them all."""
    return [word for word in _INNER_MARK.split(plain)[::2] if word]


def same_marks_pattern(plain: str, word_pattern: Callable[[str], str]) -> str:
    """Return a pattern for a text with plain marks, in which each mark may be any variant."""
    # Splitting puts the words at the even positions, and the marks at the odd ones.
    return "".join(
        _PATTERNS[piece] if position % 2 else word_pattern(piece)
        for position, piece in enumerate(_INNER_MARK.split(plain))
    )


def without_separators(text: str) -> str:
    """Return "2025550143" for "(202) 555-0143", and "AnnONeil" for "Ann O'Neil"."""
    return re.sub(_SEPARATOR, "", text, flags=re.I)


def find_core(plain: str) -> str:
    """Return the core of a text with plain marks, or "" if its separators are essential."""
    core = without_separators(plain)
    if _WITH_DIALING_PREFIX.fullmatch(plain):
        core = core.lstrip("0")[-_LOCAL_DIGITS:]
    is_address = "@" in plain or "%40" in plain
    return "" if is_address or (_has_digit(plain) and len(core) < _SHORTEST_NUMBER) else core


def rough_pattern(cores: Iterable[str]) -> str:
    """Return a pattern that matches, ignoring case, at least the texts with one of these cores.

    PostgreSQL applies it in a tenth of the time that it takes to remove a text's separators.
    """
    parts = {max(re.split("[^a-zA-Z0-9]", core), key=len)[:_ROUGH_LENGTH] for core in cores}
    if len(parts) > _MOST_ALTERNATIVES:
        return ""
    return "|".join(map(_ROUGH_GAP.join, sorted(parts)))


def has_same_core(first: str, second: str) -> bool:
    """Return whether two texts with plain marks may be one name or number, written differently."""
    cores = find_core(first), find_core(second)
    if not all(cores):
        return False
    if _WITH_DIALING_PREFIX.fullmatch(first) or _WITH_DIALING_PREFIX.fullmatch(second):
        shorter, longer = sorted(cores, key=len)
        return longer.endswith(shorter)
    return cores[0] == cores[1]


def any_marks_patterns(plain: str) -> Iterator[str]:
    """Yield patterns that also find a text with other separators, the simplest first."""
    if _has_digit(plain) or "@" in plain:
        # In a short number or an address, another kind of mark would mean something else.
        yield same_marks_pattern(plain, re.escape)
    else:
        yield f"{_ANY_MARK}+".join(map(re.escape, split_words(plain)))
    if not (core := find_core(plain)):
        return
    # Without the edges, "Carolina" would have "Li Na". A country code may precede a number.
    start = "" if core[0].isdigit() else _WORD_START
    end = r"(?!\d)" if core[-1].isdigit() else _WORD_END
    yield start + _GAP.join(map(re.escape, core)) + end


def _has_digit(plain: str) -> bool:
    """Return whether a text has a digit that isn't part of an escaped letter."""
    unescaped = re.sub(r"\\u[0-9a-f]{4}|%[89a-f][0-9a-f]", "", plain, flags=re.I)
    return re.search("[0-9]", unescaped) is not None
