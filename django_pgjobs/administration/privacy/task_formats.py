"""Decode Celery's messages and results, whatever their serializer and compression.

Any role that can enqueue can store a pickle, so an operator's process reads only its data.
"""

from __future__ import annotations

import base64
import json
import pickle
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import date
from decimal import Decimal
from importlib import import_module
from io import BytesIO
from typing import Any, Final, NamedTuple
from uuid import UUID

_JSON: Final = "application/json"
_PICKLE: Final = "application/x-python-serialize"

#: Starts a compressed result. The type of compression and a NUL follow.
_COMPRESSED: Final = b"\0celery-compressed\0"

#: All that a pickle may call.
_HARMLESS: Final[Mapping[str, type]] = {
    "builtins.list": list,
    "celery.canvas.signature": dict,
    "datetime.date": date,
    "decimal.Decimal": Decimal,
    "uuid.UUID": UUID,
}


class Message(NamedTuple):
    """A task's message. ``body`` has args, kwargs and embed, or bytes that can't be decoded."""

    headers: dict[str, Any]
    body: Any


class _Inert:
    """Stands for any other class or function in a pickle, and keeps what it is given."""

    parts: list[Any]

    def __new__(cls, *args: Any, **kwargs: Any) -> _Inert:
        self = super().__new__(cls)
        self.parts = [args, kwargs]
        return self

    def __call__(self, *parts: Any) -> _Inert:
        self.parts.append(parts)
        return self

    __setstate__ = __setitem__ = append = __call__


class _InertUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str, /) -> type:
        return _HARMLESS.get(f"{module}.{name}", _Inert)


def read_message(arguments: Mapping[str, Any], *, with_custom: bool) -> Message:
    """Decode the arguments of a task's job, as far as possible.

    ``with_custom`` allows serializers other than JSON and pickle, which may be the project's code.
    """
    headers: dict[str, Any] = {}
    data = b""
    # A decoder may raise anything.
    with suppress(Exception):
        envelope, text = json.loads(arguments["envelope"]), arguments["body"]
        headers, kind = dict(envelope["headers"]), envelope["content-type"]
        data = text.encode() if envelope["is_text"] else base64.b64decode(text)
        if compression := headers.get("compression"):
            data = _decompress(data, compression)
        if with_custom or kind in {_JSON, _PICKLE}:
            match _decode(data, kind, envelope["content-encoding"]):
                case [args, kwargs, embed]:
                    return Message(headers, (args, kwargs, embed or {}))
    return Message(headers, data)


def read_result(data: bytes) -> Any:
    """Decode a stored result, or else return its bytes. It doesn't name its serializer."""
    with suppress(Exception):
        if data.startswith(_COMPRESSED):
            compression, _, rest = data.removeprefix(_COMPRESSED).partition(b"\0")
            data = _decompress(rest, compression.decode())
        for kind in (_JSON, _PICKLE, *import_module("kombu.serialization").registry.type_to_name):
            for encoding in ("binary", "utf-8"):
                with suppress(Exception):
                    if isinstance(value := _decode(data, kind, encoding), dict | list):
                        return value
    return data


def _decompress(data: bytes, compression: str) -> bytes:
    return bytes(import_module("kombu.compression").decompress(data, compression))


def _decode(data: bytes, kind: str, encoding: str) -> Any:
    if kind == _PICKLE:
        return _InertUnpickler(BytesIO(data)).load()
    return import_module("kombu.serialization").loads(data, kind, encoding, accept={kind})


def walk(value: Any) -> Iterator[Any]:
    """Yield a decoded value and everything in it but string keys. A pickle may have cycles.

    Ciphertexts and file references are left out: among thousands, one has any short text.
    """
    waiting, seen = [value], set[int]()
    while waiting:
        if id(one := waiting.pop()) in seen:
            continue
        seen.add(id(one))
        match one:
            case {"$encrypted": [_, _]} | {"$file": [_, _, _]} | {"$unkept": str()} if (
                len(one) == 1
            ):
                continue
        yield one
        if isinstance(one, dict):
            waiting += [*(key for key in one if not isinstance(key, str)), *one.values()]
        elif isinstance(one, list | tuple | set | frozenset):
            waiting += one
        elif isinstance(attributes := getattr(one, "__dict__", None), dict):
            waiting += attributes.values()
