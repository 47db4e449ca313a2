"""Find a person's arguments as fields, at any depth of objects and dicts.

A *field* is an attribute of an object, such as a dataclass, or a string key of a dict.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from typing import Any, Final

from ...arguments.codec import PAIRS
from .spellings import Spellings
from .task_formats import walk

#: Any class may have these fields, so their names don't say whether 42 is a person or a product.
_GENERIC_FIELDS: Final = ("id", "pk")


class Verdict(IntEnum):
    """Whether some data is the person's. The highest verdict on its parts holds for the whole."""

    UNRELATED = 0
    DOUBTFUL = 1
    MATCH = 2


class FieldSearch:
    """Judges data by its fields.

    Args:
        wanted: the name and the value of each argument to search for.
        has_value: tells whether a field has a wanted value, in the form in which it is read.
    """

    def __init__(
        self, wanted: Sequence[tuple[str, Spellings]], has_value: Callable[[Spellings, Any], bool]
    ) -> None:
        self._has_value = has_value
        self._values_by_name: dict[str, list[Spellings]] = {}
        for name, spellings in wanted:
            self._values_by_name.setdefault(_normalize(name), []).append(spellings)

    @property
    def key_pattern(self) -> str:
        """Matches, ignoring case, JSON text that may have one of the names as a key."""
        if not all(map(str.isascii, self._values_by_name)):
            # Such a name may be escaped, and the server may not know the cases of its letters.
            return '"'
        gap = "[_-]*"
        names = "|".join(gap.join(map(re.escape, name)) for name in self._values_by_name)
        # In JSON that is itself stored in a string, the quotes are escaped.
        return rf'"{gap}(?:{names}){gap}\\*"'

    def judge_objects(self, objects: Any) -> Verdict:
        """Judge objects. A match only in ``id`` or ``pk`` is doubtful."""
        return self._judge(objects, may_have_others=False)

    def judge_dicts(self, data: Any) -> Verdict:
        """Judge plain data. A match is also doubtful if the field has other people's values too.

        The rows of an import, for example, are not one person's job.
        """
        return self._judge(data, may_have_others=True)

    def _judge(self, data: Any, *, may_have_others: bool) -> Verdict:
        # The wanted names that occur with a wanted value, and those whose matches are doubtful.
        matching: set[str] = set()
        doubtful = set(_GENERIC_FIELDS)
        has_similar = False
        for name, value in _read_fields(data):
            if name not in self._values_by_name or value is None or value == "":
                continue
            candidates = self._values_by_name[name]
            if any(self._has_value(wanted, value) for wanted in candidates):
                matching.add(name)
                continue
            has_similar |= any(wanted.resembles(value) for wanted in candidates)
            if may_have_others:
                doubtful.add(name)
        if matching - doubtful:
            return Verdict.MATCH
        return Verdict.DOUBTFUL if matching or has_similar else Verdict.UNRELATED


def _read_fields(data: Any) -> Iterator[tuple[str, Any]]:
    """Yield the normalized name and the value of each field."""
    for part in walk(data):
        if not isinstance(part, dict):
            continue
        # A dict with keys that JSON can't hold is stored as a list of pairs.
        is_pairs = part.keys() == {PAIRS} and isinstance(part[PAIRS], list)
        for item in part[PAIRS] if is_pairs else part.items():
            match item:
                case [str(name), value]:
                    yield _normalize(name), value


def _normalize(name: str) -> str:
    """Give a field the same spelling as the alias that it is stored under, such as customerId."""
    return name.replace("_", "").replace("-", "").lower()
