"""The error of all readers, and how error messages quote a value."""

from __future__ import annotations

import reprlib
import unicodedata
from typing import Final

from django.utils.functional import Promise

from ..utils.translation import gettext

#: The most characters of a value that an error message quotes.
MAX_QUOTED: Final = 120

#: A longer error message is shortened.
MAX_MESSAGE: Final = 2_000

#: No scalar is longer, and the bound keeps the regular expressions fast.
_MAX_TEXT: Final = 200

_REPR: Final = reprlib.Repr()
_REPR.maxstring = _REPR.maxother = MAX_QUOTED
_REPR.maxlist = _REPR.maxtuple = _REPR.maxdict = 10
_REPR.maxlevel = 3

#: Characters that come along unseen when text is pasted, and the typographic minus.
_PASTED: Final = dict.fromkeys(map(ord, "\u200b\u200e\u200f\u2060\ufeff")) | {0x2212: "-"}

_QUOTE_PAIRS: Final = frozenset({'""', "''", "\u201c\u201d", "\u2018\u2019"})


class ParseError(ValueError):
    """A value cannot be read. The message quotes it, and says why and what to write instead."""

    def __init__(self, template: str, value: object = None, **details: object) -> None:
        self._template = template
        self._details = {"value": short_repr(value), **details}
        super().__init__(template % self._details)

    def __reduce__(self) -> tuple[object, ...]:
        return ParseError, (str(self).replace("%", "%%"),)

    @property
    def translated(self) -> str:
        """The message in the active language, for a form."""
        details = {
            key: getattr(detail, "translated", detail) for key, detail in self._details.items()
        }
        return gettext(self._template) % details


def gettext_noop(message: str) -> str:
    """Mark a message for translation. Django's function needs the settings to be loaded."""
    return message


def short_repr(value: object) -> str:
    """Return ``repr(value)``, shortened for an error message."""
    try:
        text = _REPR.repr(value)
    except ValueError:
        # Python refuses to print an integer with thousands of digits.
        return f"<a very large {type(value).__name__}>"
    if isinstance(value, Promise):
        # It looks like a string, which makes "must be a string" confusing.
        text = f"the lazy text {text}"
    return text if len(text) <= MAX_QUOTED else f"{text[: MAX_QUOTED - 3]}..."


def shorten(message: str) -> str:
    """Cut the middle out of a message that is far too long, as when it quotes a huge value."""
    return message if len(message) <= MAX_MESSAGE else f"{message[:300]} ... {message[-180:]}"


def clean_text(value: object) -> str:
    """Return typed or pasted text with its spaces normalized, and without quotes around it.

    Return "" if the value is no string or is too long, so that the caller reports it as invalid.
    """
    if not isinstance(value, str) or len(value := value.strip()) > _MAX_TEXT:
        return ""
    # NFKC would turn 10² into 102, so only digits and spaces of other scripts are converted.
    if not value.isascii():
        value = "".join(str(unicodedata.decimal(char, char)) for char in value.translate(_PASTED))
    return " ".join(unquote(value.strip()).split())


def unquote(text: str) -> str:
    """Remove the quotes that an env file or a Windows shell leaves around a value."""
    is_quoted = len(text) > 1 and text[0] + text[-1] in _QUOTE_PAIRS
    return text[1:-1] if is_quoted else text
