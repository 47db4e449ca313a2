"""Lists of names, and ids."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from ..adapters.task_objects import explain_other_backend, is_task_result, runs_as_job
from ..utils.result_ids import RESULT_ID
from .errors import ParseError, clean_text, gettext_noop, unquote
from .plain_values import from_numpy

#: Ids are bigints.
_ID_LIMIT: Final = 2**63

#: What people write before an id, such as "job ", "id=" or "#".
_LABEL: Final = re.compile(r"\b(?:jobs?[ _-]?)?(?:ids?|pk|jobs?)\s*[:=]?\s*(?=#?\s*\d)|#\s*", re.I)

#: One id with thousands separators, such as ``1,317``. ``101,102`` doesn't match: its numbers are
#: equally long, so they are more likely two neighboring ids.
_THOUSANDS: Final = re.compile(r"[1-9]\d?(?:,\d{3})+")


def parse_list(value: object, *, spaces: bool = False) -> list[str]:
    """Read names from text with commas or line breaks, or from several such texts.

    Blank items are left out, and None is an empty list. With ``spaces``, spaces separate names
    too. Brackets and quotes, as in ``['a', 'b']``, are removed.
    """
    separator = r"[,\s]" if spaces else r"[,\r\n]"
    names: list[str] = []
    for text in _as_iterable(value):
        if not isinstance(text, str):
            raise ParseError(gettext_noop("%(value)s is not a list of names."), value)
        inner = _strip_brackets(text)
        # The quotes in "a,b" are around the list, and those in "a","b" are around its items.
        if inner and inner[0] not in inner[1:-1]:
            inner = unquote(inner)
        names += (unquote(name.strip()).strip() for name in re.split(separator, inner))
    return [name for name in names if name]


def parse_id(value: object) -> int:
    """Read one id, such as ``1317``, ``"#1317"``, ``"job 1317"``, ``"id=1317"`` or ``"1,317"``.

    A Django task's result, or that result's id, stands for the id of its job.
    """
    if not isinstance(value, int | str) and is_task_result(value):
        if not runs_as_job(value.task):
            # That backend's ids may be numbers too, and would select an unrelated job.
            raise ParseError("%(cause)s", cause=explain_other_backend(value.task))
        value = value.id
    number = from_numpy(value)
    if isinstance(value, str):
        text = _LABEL.sub("", _strip_brackets(clean_text(value).rstrip(".,;: ")), count=2)
        if _THOUSANDS.fullmatch(text):
            text = text.replace(",", "")
        if result_id := RESULT_ID.fullmatch(text):
            text = result_id[1]
        number = int(text) if text.isdecimal() else None
    if not isinstance(number, int) or isinstance(number, bool) or not 0 < number < _ID_LIMIT:
        raise ParseError(
            gettext_noop("%(value)s is not an id. An id is a positive whole number."), value
        )
    return int(number)


def parse_ids(value: object) -> list[int]:
    """Read ids from a number, from text with commas or spaces, or from several of these.

    The order is kept, and duplicates are left out.
    """
    ids: list[int] = []
    for entry in _as_iterable(value):
        if not isinstance(entry, str):
            ids.append(parse_id(entry))
            continue
        for word in re.split(r"[;\s]+", _LABEL.sub("#", _strip_brackets(entry))):
            if _THOUSANDS.fullmatch(digits := word.strip("#,.")):
                raise ParseError(
                    gettext_noop(
                        "%(value)s is ambiguous. Write %(one)s for one id, or %(several)s for "
                        "several."
                    ),
                    digits,
                    one=digits.replace(",", "")[:40],
                    several=digits.replace(",", " ")[:40],
                )
            ids += (parse_id(number) for number in word.split(",") if number)
    return list(dict.fromkeys(ids))


def _as_iterable(value: object) -> Iterable[object]:
    if isinstance(value, Iterable) and not isinstance(value, str | bytes | dict):
        return value
    return () if value is None else (value,)


def _strip_brackets(text: str) -> str:
    text = text.strip()
    return text[1:-1].strip() if text[:1] + text[-1:] in {"[]", "()"} else text
