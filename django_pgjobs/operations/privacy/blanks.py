"""Blank values, which select nothing in an erasure.

Otherwise, erasing by an empty phone number would match everyone who has no phone.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final

from ...parsing import plain_label

#: An f-string turns a missing value into "None". Other spellings, such as "NONE", may be names.
_BLANK: Final = re.compile(r"(?:None|\s)*")

#: A script may also pass a command the blanks of JSON, SQL or Python. "Null" may be a name.
_BLANK_IN_COMMAND: Final = re.compile(r"""(?:None|null|NULL|""|''|[\s,()\[\]{}])*""")


def is_blank(value: object, *, from_command: bool = False) -> bool:
    """Return whether a value is None, blank text, or a collection of nothing else.

    ``from_command`` says that the value was given to a command, which takes only text.
    """
    value = plain_label(value)
    if isinstance(value, str):
        return bool((_BLANK_IN_COMMAND if from_command else _BLANK).fullmatch(value))
    if isinstance(value, Collection):
        return all(is_blank(element, from_command=from_command) for element in _elements(value))
    return value is None


def is_blank_tag(tag: object, *, from_command: bool = False) -> bool:
    """Like ``is_blank``, and also true for a kind without a value, such as "customer:None"."""
    if isinstance(tag, str):
        tag = tag.split(":", 1)[-1]
    return is_blank(tag, from_command=from_command)


def find_blanks(
    tag: str | None = None,
    arguments: Mapping[str, object] | None = None,
    text: str | None = None,
    *,
    from_command: bool = False,
) -> list[str]:
    """Name the blank values among a person's attributes, as in "argument phone"."""
    names = []
    if tag is not None and is_blank_tag(tag, from_command=from_command):
        names.append("tag")
    for name, value in (arguments or {}).items():
        if is_blank(value, from_command=from_command):
            names.append(f"argument {name}")
    if text is not None and is_blank(text, from_command=from_command):
        names.append("text")
    return names


def has_empty_collection(value: object) -> bool:
    """Return whether a value is an empty collection, or has one at any depth."""
    if isinstance(value, str) or not isinstance(value, Collection):
        return False
    return len(value) == 0 or any(map(has_empty_collection, _elements(value)))


def _elements(collection: Collection[object]) -> Collection[object]:
    return collection.values() if isinstance(collection, Mapping) else collection
