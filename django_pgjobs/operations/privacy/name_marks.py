"""Recognize a name however its apostrophes, hyphens and spaces were typed.

A phone types a curly apostrophe, a word processor turns a hyphen into a dash, and pasted text has
no-break or doubled spaces. These are *marks*, and each has a *plain* form in ASCII. The *words* of
a text are what stands between its marks. The patterns mean the same to Python and to PostgreSQL.
"""

from __future__ import annotations

import re
from collections.abc import Callable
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


def _mark_pattern(mark: str) -> str:
    """Return a pattern for a mark and its variants, also as JSON escapes."""
    escapes = [f"u{ord(variant):04x}" for variant in _VARIANTS[mark]]
    characters = "".join(f"\\{escape}" for escape in escapes)
    return rf"(?:[{characters}{mark}]|\\{{1,4}}(?:{'|'.join(escapes)})|{_OTHER_ESCAPES[mark]})"


_PATTERNS: Final = {
    "'": _mark_pattern("'"),
    "-": _mark_pattern("-"),
    " ": _mark_pattern(" ") + "+",
}

#: Any mark, tab or line break.
_ANY_MARK: Final = rf"(?:{'|'.join(map(_mark_pattern, _VARIANTS))}|[\t\r\n]|\\{{1,4}}[trn])"

#: What a URL or a file name has in place of a mark, which may be nothing.
_URL_GAP: Final = rf"(?:\.|(?:{_ANY_MARK}|[+_]|%(?:25)?2[07bd]|%c2%(?:a0|b4)|%e2%80%9[0-489])*)"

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


def any_marks_pattern(plain: str) -> str:
    """Return a pattern that also finds "Mary Ann", "Mary_Ann" and "MaryAnn" for "Mary-Ann".

    Numbers and addresses keep their kinds of marks, because others would mean something else.
    """
    if re.search("[0-9@]", re.sub(r"\\u[0-9a-f]{4}|%[89a-f][0-9a-f]", "", plain, flags=re.I)):
        return same_marks_pattern(plain, re.escape)
    words = [re.escape(word) for word in split_words(plain)]
    with_marks = f"{_ANY_MARK}+".join(words)
    # Without the edges, "Carolina" would have "Li Na".
    return f"{with_marks}|{_WORD_START}{_URL_GAP.join(words)}{_WORD_END}"
