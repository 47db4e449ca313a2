"""Decode Celery's messages and results, whatever their serializer and compression.

Any database role that can enqueue can store a pickle, and loading a pickle can run arbitrary
code. So this module reads only a pickle's data, and replaces the classes that it names with
``_Inert``.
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

#: The only classes and functions that a pickle may call.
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


def read_message(arguments: Mapping[str, Any], *, allows_custom_serializers: bool) -> Message:
    """Decode the arguments of a task's job, as far as possible.

    ``allows_custom_serializers`` allows serializers other than JSON and pickle, which may be the
    project's code.
    """
    headers: dict[str, Any] = {}
    data = b""
    # A decoder may raise anything.
    with suppress(Exception):
        envelope = json.loads(arguments["envelope"])
        text = arguments["body"]
        content_type = envelope["content-type"]
        headers = dict(envelope["headers"])
        data = text.encode() if envelope["is_text"] else base64.b64decode(text)
        if compression := headers.get("compression"):
            data = _decompress(data, compression)
        if allows_custom_serializers or content_type in {_JSON, _PICKLE}:
            match _decode(data, content_type, envelope["content-encoding"]):
                case [args, kwargs, embed]:
                    return Message(headers, (args, kwargs, embed or {}))
    return Message(headers, data)


def read_result(data: bytes) -> Any:
    """Decode a stored result by trying each serializer, or else return its bytes."""
    with suppress(Exception):
        if data.startswith(_COMPRESSED):
            compression, _, rest = data.removeprefix(_COMPRESSED).partition(b"\0")
            data = _decompress(rest, compression.decode())
        for content_type in (
            _JSON,
            _PICKLE,
            *import_module("kombu.serialization").registry.type_to_name,
        ):
            for encoding in ("binary", "utf-8"):
                with suppress(Exception):
                    if isinstance(value := _decode(data, content_type, encoding), dict | list):
                        return value
    return data


def _decompress(data: bytes, compression: str) -> bytes:
    return bytes(import_module("kombu.compression").decompress(data, compression))


def _decode(data: bytes, content_type: str, encoding: str) -> Any:
    if content_type == _PICKLE:
        return _InertUnpickler(BytesIO(data)).load()
    return import_module("kombu.serialization").loads(
        data, content_type, encoding, accept={content_type}
    )


def walk(value: Any) -> Iterator[Any]:
    """Yield a decoded value and everything in it but string keys. A pickle may have cycles.

    Ciphertexts and file references are left out: among thousands of them, one would contain any
    short text by chance.
    """
    waiting = [value]
    seen: set[int] = set()
    while waiting:
        part = waiting.pop()
        if id(part) in seen:
            continue
        seen.add(id(part))
        match part:
            # A ciphertext, a file reference, or the note on why a result wasn't stored.
            case {"$encrypted": [_, _]} | {"$file": [_, _, _]} | {"$unkept": str()} if (
                len(part) == 1
            ):
                continue
        yield part
        if isinstance(part, dict):
            waiting += [*(key for key in part if not isinstance(key, str)), *part.values()]
        elif isinstance(part, list | tuple | set | frozenset):
            waiting += part
        elif isinstance(attributes := getattr(part, "__dict__", None), dict):
            waiting += attributes.values()
