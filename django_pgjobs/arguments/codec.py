"""Convert single values to and from their tagged JSON form, which payloads.py describes.

A value that JSON lacks is stored as an object with one key, its *tag*, such as ``{"$decimal":
"12.50"}``. A ``path`` is an argument's name followed by the keys and indexes that lead to a value,
and is used in error messages.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from math import isfinite
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from django.db.models import Model, QuerySet
from django.utils.datastructures import MultiValueDict
from django.utils.functional import LazyObject, Promise

from ..exceptions import InvalidPayload
from ..parsing import from_numpy, short_repr

#: Maximum nesting depth.
MAX_DEPTH: Final = 64

#: The types of most arguments. A value of exactly such a type needs no closer look.
SCALARS: Final = frozenset({str, int, float, bool, type(None)})

#: json cannot write longer integers; see sys.set_int_max_str_digits.
_MAX_INT_BITS: Final = 14_000

#: Suffix for a naive time that is the second occurrence of a repeated time (DST).
_FOLD: Final = "[fold=1]"

#: Replaces a result that couldn't be stored. It also wraps typed and stamped results.
NOT_STORED_TAG: Final = "$unkept"
#: The data of a pydantic model, a dataclass or an enum member. See ``Typed``.
TYPED: Final = "$typed"
#: These two occur only inside TYPED. NOTED holds ``[data, notes]``, and PAIRS holds a dict whose
#: keys may have any type, as a list of pairs.
NOTED: Final = "$noted"
PAIRS: Final = "$pairs"
#: The note with a hash that tells apart unequal objects with the same data. It is the only note
#: that affects a job's unique, group and limit keys, and is unrelated to error fingerprints.
FINGERPRINT: Final = "@fingerprint"

TUPLE: Final = "$tuple"
SET: Final = "$set"
FROZENSET: Final = "$frozenset"
INT_KEYS: Final = "$intkeys"

#: The tags whose content is an array of items.
ARRAY_TAGS: Final = (TUPLE, SET, FROZENSET)
COLLECTION_TAGS: Final = (*ARRAY_TAGS, INT_KEYS)

#: JSON has only string keys, so the key 7 is stored as "7". In such a dict, a string key that
#: matches this pattern is escaped with a leading apostrophe: "7" is stored as "'7".
_NUMERIC: Final = re.compile("'*-?[0-9]+")

_HINTS: Final[dict[type, str]] = {bytes: "Pass a string instead, such as base64."}
_ANNOTATION_ADVICE: Final = (
    "A job's own parameter or result needs an annotation with this class, imported at run time."
)
_ADVICE_ELSEWHERE: Final = "In a step, an event or anywhere else, use"

#: Whether text may contain NUL, as a job's result may. See ``payloads.allowing_nul``.
allows_nul: Final = ContextVar("pgjobs_allows_nul", default=False)

Path = tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class Typed:
    """The data of an argument that is to be rebuilt from its annotation. See ``objects``."""

    data: Any
    # Extra entries for when the data alone doesn't give the same object, such as its private
    # attributes.
    notes: dict[str, Any] = field(default_factory=dict)

    def __repr__(self) -> str:
        return repr(self.data)


class EnteredFloat(float):
    """A number from JSON that remembers its digits, in case the handler wants a Decimal."""

    text: str

    def __str__(self) -> str:
        # pydantic makes a Decimal from the str() of a float.
        return self.text


class _NameInsideTyped(str):
    """An argument's name at the start of a path, as a sign that the path is inside a ``Typed``."""

    __slots__ = ()


def untagged(value: Any) -> Any:
    """Return the data of a ``Typed``, and any other value as it is."""
    return value.data if isinstance(value, Typed) else value


def to_json(value: Any, path: Path) -> Any:
    """Return the JSON-compatible form of ``value``. ``path`` locates it in error messages."""
    if value is None or value is True or value is False:
        return value
    encoder = _ENCODERS.get(type(value)) or _encoder_of_subclass(value, path)
    return encoder(value, path)


def checked_text(value: str, path: Path) -> str:
    """Return a string as it is, or raise InvalidPayload if PostgreSQL can't store it."""
    if "\x00" in value and not allows_nul.get():
        raise _invalid(path, "contains a NUL character, which PostgreSQL cannot store.")
    if not value.isascii():
        try:
            value.encode()
        except UnicodeEncodeError:
            raise _invalid(path, "contains a lone surrogate, which is invalid Unicode.") from None
    return value


def _encode_int(value: int, path: Path) -> int:
    if value.bit_length() > _MAX_INT_BITS:
        raise _invalid(path, "is an integer of more than 4,000 digits.")
    return value


def _encode_float(value: float, path: Path) -> Any:
    if not isfinite(value):
        raise _invalid(path, f"is {float(value)!r}, which JSON cannot represent.")
    text = float.__repr__(value)
    # jsonb would store 1e+16 as an integer, and -0.0 as 0.0.
    return {"$float": text} if "e+" in text or text == "-0.0" else value


def _encode_list(value: Iterable[Any], path: Path) -> list[Any]:
    _check_depth(path)
    return [to_json(element, (*path, index)) for index, element in enumerate(value)]


def _encode_tuple(value: tuple[Any, ...], path: Path) -> dict[str, Any]:
    if type(value) is not tuple:
        # As a plain tuple, it would fail only when the handler reads a field.
        problem = f"is a {type(value).__name__}, whose field names would be lost."
        raise _invalid(path, f"{problem} Pass tuple(…), or a dict such as ._asdict().")
    return {TUPLE: _encode_list(value, path)}


def _encode_set_items(value: set[Any] | frozenset[Any], path: Path) -> list[Any]:
    members = _encode_list(value, path)
    try:
        set(from_json(members))
    except TypeError:
        raise _invalid(path, "has a member that would arrive as a list or a dict.") from None
    # The order of a set differs between processes.
    return sorted(
        members, key=lambda member: (0, member) if type(member) is int else (1, json.dumps(member))
    )


def _encode_dict(value: dict[Any, Any], path: Path) -> dict[str, Any]:
    """Encode a dict, with a tag if it has keys other than strings or looks like a tagged value."""
    _check_depth(path)
    # Only the data of a Typed may have keys other than strings and integers.
    if type(path[0]) is _NameInsideTyped and not all(map(_is_plain_key, value)):
        return {PAIRS: _encode_list(map(list, value.items()), path)}
    encoded: dict[Any, Any] = {}
    has_int_keys = False
    for key, element in value.items():
        name = key if type(key) is str else _plain_key(key, path)
        if isinstance(name, str):
            checked_text(name, (*path, name))
        else:
            has_int_keys = True
        encoded[name] = to_json(element, (*path, name))
    if len(encoded) < len(value):
        raise _invalid(path, "has two keys with the same text, so one value would be lost.")
    if has_int_keys:
        return {INT_KEYS: {_write_key(name): element for name, element in encoded.items()}}
    if len(encoded) == 1 and next(iter(encoded)).startswith("$"):
        return {"$dict": encoded}
    return encoded


def _encode_typed(value: Typed, path: Path) -> dict[str, Any]:
    path = (_NameInsideTyped(path[0]), *path[1:])
    data = to_json(value.data, path)
    if not value.notes:
        return {TYPED: data}
    return {TYPED: {NOTED: [data, to_json(value.notes, path)]}}


def _is_plain_key(key: Any) -> bool:
    key = from_numpy(key)
    return isinstance(key, str | int | Promise) and not isinstance(key, bool)


def _plain_key(key: Any, path: Path) -> str | int:
    key = from_numpy(key)
    if isinstance(key, int) and not isinstance(key, bool):
        return int(to_json(key, path))
    text = to_json(key, path) if isinstance(key, str | Promise) else None
    if not isinstance(text, str):
        raise _invalid(
            path, f"has a key of type {type(key).__name__}; keys must be strings or integers."
        )
    return str.__str__(text)


def _write_key(key: str | int) -> str:
    return f"'{key}" if isinstance(key, str) and _NUMERIC.fullmatch(key) else str(key)


def _read_key(text: str) -> str | int:
    if not _NUMERIC.fullmatch(text):
        return text
    return text[1:] if text.startswith("'") else int(text)


def _encode_lazy_text(value: Any, path: Path) -> str:
    text = str(value)
    # lazy() can wrap any type. An ngettext_lazy() without its number is truthy, with empty text.
    if value != text or bool(value) != bool(text):
        raise _invalid(path, "is a lazy object that is not a complete text. Pass its value.")
    return checked_text(text, path)


def _encode_enum_member(value: Enum, path: Path) -> Any:
    # Otherwise a handler that compares the argument with the member would never find it equal.
    if value != value.value:
        member = f"{type(value).__name__}.{value.name}"
        raise _invalid(path, f"is the enum member {member}. Pass its value. {_ANNOTATION_ADVICE}")
    return to_json(value.value, path)


def _encode_datetime(value: datetime, path: Path) -> dict[str, str]:
    _check_offset(value.utcoffset(), path)
    text = datetime.isoformat(value)
    if value.tzinfo is None:
        return {"$datetime": text + (_FOLD if value.fold else "")}
    if isinstance(value.tzinfo, ZoneInfo):
        if value.tzinfo.key is None:
            raise _invalid(path, "is in a time zone without a name.")
        text += f"[{value.tzinfo.key}]"
    return {"$datetime": text}


def _encode_time(value: time, path: Path) -> dict[str, str]:
    if isinstance(value.tzinfo, ZoneInfo):
        raise _invalid(path, "is a time with a named time zone, which has no fixed UTC offset.")
    _check_offset(value.utcoffset(), path)
    return {"$time": time.isoformat(value) + (_FOLD if value.fold else "")}


def _check_offset(offset: timedelta | None, path: Path) -> None:
    if offset is not None and offset.microseconds:
        # fromisoformat cannot parse all of these.
        raise _invalid(path, "has a UTC offset with a fraction of a second.")


def _encode_decimal(value: Decimal, path: Path) -> dict[str, str]:
    if not value.is_finite():
        raise _invalid(path, f"is {value!r}, which is not a finite number.")
    return {"$decimal": str(value)}


_ENCODERS: Final[dict[type, Callable[[Any, Path], Any]]] = {
    str: checked_text,
    int: _encode_int,
    float: _encode_float,
    list: _encode_list,
    dict: _encode_dict,
    tuple: _encode_tuple,
    set: lambda value, path: {SET: _encode_set_items(value, path)},
    frozenset: lambda value, path: {FROZENSET: _encode_set_items(value, path)},
    # Before date, of which it is a subclass.
    datetime: _encode_datetime,
    date: lambda value, path: {"$date": date.isoformat(value)},
    time: _encode_time,
    timedelta: lambda value, path: {"$timedelta": [value.days, value.seconds, value.microseconds]},
    Decimal: _encode_decimal,
    UUID: lambda value, path: {"$uuid": str(value)},
    Typed: _encode_typed,
}


def _reject_django_objects(value: Any, path: Path) -> None:
    if isinstance(value, Model):
        # Avoid repr(), which may query the database.
        raise _invalid(path, f"is an instance of {value._meta.label}. Pass its primary key.")
    if isinstance(value, QuerySet):
        raise _invalid(path, "is a QuerySet. Pass a list of primary keys.")
    if isinstance(value, MultiValueDict):
        # Its items() has only the last value of each key.
        raise _invalid(path, f"is a {value.__class__.__name__}. Pass .dict() or dict(….lists()).")


def _encoder_of_subclass(value: Any, path: Path) -> Callable[[Any, Path], Any]:
    """Return the encoder for a value whose exact type has none, or raise InvalidPayload."""
    _reject_django_objects(value, path)
    if isinstance(value, LazyObject):
        # json rejects the proxy, so encode the value in it, which isinstance() has made it load.
        return lambda lazy, path: to_json(lazy._wrapped, path)
    if isinstance(value, Promise):
        return _encode_lazy_text
    if isinstance(value, Enum):
        return _encode_enum_member
    if type(from_numpy(value)) in {bool, int, float}:
        return lambda number, path: to_json(from_numpy(number), path)
    # A subclass is stored as its base class: json ignores overridden methods.
    # Take the classes from _ENCODERS, because freezegun replaces this module's names.
    for base, encoder in _ENCODERS.items():
        if isinstance(value, base):
            return encoder
    kind = type(value)
    raise _invalid(path, f"is a {kind.__name__}, which cannot be stored. {_advice_for(kind)}")


def _advice_for(kind: type) -> str:
    if hasattr(kind, "model_fields"):
        return f'{_ANNOTATION_ADVICE} {_ADVICE_ELSEWHERE} .model_dump(mode="json").'
    if is_dataclass(kind):
        return f"{_ANNOTATION_ADVICE} {_ADVICE_ELSEWHERE} dataclasses.asdict()."
    return _HINTS.get(kind, "Pass plain data, or the primary key of a row that holds it.")


def _check_depth(path: Path) -> None:
    if len(path) > MAX_DEPTH:
        raise InvalidPayload(
            f"The argument {path[0]!r} is nested deeper than {MAX_DEPTH} levels.",
            argument=str(path[0]),
        )


def _invalid(path: Path, problem: str) -> InvalidPayload:
    name = str(path[0])
    # With **kwargs, the caller can choose names that are not identifiers.
    start = name if name.isidentifier() else short_repr(name)
    argument = start + "".join(f"[{short_repr(part)}]" for part in path[1:])
    return InvalidPayload(f"The argument {argument} {problem}", argument=argument)


def from_json(value: Any) -> Any:
    """Reverse :func:`to_json`."""
    if type(value) is list:
        return [from_json(content) for content in value]
    if type(value) is not dict:
        return value
    if len(value) == 1:
        ((key, content),) = value.items()
        if key.startswith("$"):
            return _DECODERS[key](content)
    return {key: from_json(content) for key, content in value.items()}


def split_tag(encoded: Any) -> tuple[str | None, Any]:
    """Return the tag and the content of an encoded value, or None and the value itself."""
    if type(encoded) is dict and len(encoded) == 1:
        ((key, content),) = encoded.items()
        if key.startswith("$"):
            return key, content
    return None, encoded


def has_collection_tag(encoded: Any) -> bool:
    """Return whether an encoded value contains a tuple, a set or a dict with integer keys."""
    tag, content = split_tag(encoded)
    if isinstance(content, dict):
        content = list(content.values())
    return tag in COLLECTION_TAGS or (
        isinstance(content, list) and any(map(has_collection_tag, content))
    )


def _decode_items(items: Any) -> list[Any]:
    # Typed JSON such as MongoDB's {"$set": {…}} must not be taken for a set.
    if type(items) is not list:
        raise TypeError
    return [from_json(element) for element in items]


def _decode_typed(encoded: Any) -> Typed:
    tag, content = split_tag(encoded)
    if tag != NOTED:
        return Typed(from_json(encoded))
    data, notes = _decode_items(content)
    return Typed(data, dict(notes))


def _decode_datetime(text: str) -> datetime:
    if text.endswith(_FOLD):
        return datetime.fromisoformat(text.removesuffix(_FOLD)).replace(fold=1)
    instant, bracket, zone = text.partition("[")
    if not bracket:
        return datetime.fromisoformat(instant)
    fixed = datetime.fromisoformat(instant)
    local = fixed.replace(tzinfo=ZoneInfo(zone.removesuffix("]")))
    # When DST repeats an hour, the offset tells the two occurrences apart.
    return local if local.utcoffset() == fixed.utcoffset() else local.replace(fold=1)


def _decode_time(text: str) -> time:
    if text.endswith(_FOLD):
        return time.fromisoformat(text.removesuffix(_FOLD)).replace(fold=1)
    return time.fromisoformat(text)


_DECODERS: Final[dict[str, Callable[[Any], Any]]] = {
    "$float": float,
    "$datetime": _decode_datetime,
    "$date": date.fromisoformat,
    "$time": _decode_time,
    "$timedelta": lambda parts: timedelta(*parts),
    "$decimal": Decimal,
    "$uuid": UUID,
    TYPED: _decode_typed,
    PAIRS: lambda pairs: dict(_decode_items(pairs)),
    "$dict": lambda items: {key: from_json(element) for key, element in items.items()},
    TUPLE: lambda items: tuple(_decode_items(items)),
    SET: lambda items: set(_decode_items(items)),
    FROZENSET: lambda items: frozenset(_decode_items(items)),
    INT_KEYS: lambda items: {_read_key(key): from_json(element) for key, element in items.items()},
    # A string is the reason why a result wasn't stored, and decodes to None. A list or a dict is
    # the result itself, in a stamp: see version_stamps.py.
    NOT_STORED_TAG: lambda content: (
        from_json(content) if isinstance(content, list | dict) else None
    ),
}
