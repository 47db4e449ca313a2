"""The stored form of a step's exception, from which a replay raises an equivalent one.

An exception is stored as a dict with its class and bases, its message, its cause, the members of
an exception group, and its values in up to two versions:

- ``args`` and ``attributes`` have the *plain* version. It is the value, encoded like a job's
  argument. If that is impossible or needs a collection's tag, it is only its integer attributes.
- ``details`` has a more exact version of the values that need one. If a *detail* can't be written
  or read, a replay gets the plain version. A detail is *packed* as nested lists that each start
  with a type's name: ``(1, b"a")`` becomes ``["tuple", ["value", 1], ["bytes", "a", "utf-8"]]``.

For example, the plain version of an ``HTTPError``'s ``response`` has its ``status_code``, and the
detail also has its headers and body.

``FORMS`` says how to take the objects of known libraries apart and build them again. A value that
can't be stored is replayed as ``Unrecorded``, a placeholder that raises when it is used.

A stored name only selects among the classes and modules that are already loaded. It is never
imported, nothing is unpickled, and the exception's own constructor is not called.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from functools import cached_property, partial
from inspect import getattr_static, getmembers_static, isbuiltin, ismemberdescriptor
from typing import Any, Final

import psycopg
from django.core.exceptions import ValidationError
from django.utils.datastructures import MultiValueDict

from ...arguments.codec import from_json, has_collection_tag, to_json
from ...arguments.payloads import decode_value, encode
from ...exceptions import AttemptError, InvalidPayload, StepError
from ...outcomes import OutcomeAsError, as_error
from ..errors import error_message_text
from .error_objects import (
    BOTOCORE_ERROR_PREFIX,
    FORMS,
    PYDANTIC_ERROR,
    Unrecorded,
    build_pydantic_error,
    integer_attributes,
    load_botocore_errors,
    load_relation_errors,
    message_with_params,
    pydantic_parts,
    recover_messages,
    redact,
)
from .values import encode_within_size_limit

#: How deep causes and nested errors are recorded.
_MAX_DEPTH: Final = 5

#: The approximate size limit for the details of one failure.
MAX_DETAIL_BYTES: Final = 1024 * 1024

_COLLECTIONS: Final = {kind.__name__: kind for kind in (list, tuple, set, frozenset, dict)}

_FORM_NAMES: Final = {form.path: name for name, form in FORMS.items()}

#: The key in ``details`` for the contents of a pydantic error, which are not attributes.
_PYDANTIC_DETAIL: Final = "errors"


def encode_exception(error: BaseException, room: int = MAX_DETAIL_BYTES) -> dict[str, Any]:
    """Return an exception as JSON data, with about ``room`` bytes of details at most."""
    writer = _Writer(error_message_text(error), room)
    return writer.describe(error, _MAX_DEPTH) | {"is_partial": writer.is_partial}


def rebuild_with_stand_in(stored: dict[str, Any]) -> tuple[BaseException, str | None]:
    """Reverse ``encode_exception``. A class that isn't loaded is replaced by its nearest base.

    Also return the path of that base, or None if the class was found.
    """
    reader = _Reader()
    error = reader.rebuild(stored)
    path, _ = reader.find_classes(stored)
    is_original_class = path == stored["classes"][0]
    return error, None if is_original_class else path


class _Writer:
    """Converts an exception to its stored form. ``is_partial`` tells if a detail was left out."""

    def __init__(self, message: str, room: int) -> None:
        self._message = message
        self._bytes_left = room
        self.is_partial = False

    def describe(self, error: BaseException, depth: int) -> dict[str, Any]:
        """Return the stored form of an exception, and of its causes up to ``depth`` levels."""
        message = error_message_text(error)
        state = _read_state(error)
        members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        stored: dict[str, Any] = {
            "classes": [
                _dotted_path(base) for base in type(error).__mro__ if base.__module__ != __name__
            ],
            "message": message,
            "args": [_plain_form(value) for value in error.args],
            "attributes": {name: _plain_form(value) for name, value in state.items()},
        }
        self._bytes_left -= len(encode(stored))
        details = {}
        for name, get_value in _detail_getters(error, state, stored).items():
            with _skipping_on_error():
                details[name] = self._pack(get_value(), error, depth)
            self.is_partial |= name not in details
        cause = error.__cause__ if depth > 0 else None
        return stored | {
            "details": details,
            "members": [self.describe(member, depth - 1) for member in members],
            "cause": None if cause is None else self.describe(cause, depth - 1),
        }

    def _pack(self, value: Any, owner: BaseException, depth: int) -> list[Any]:
        """Return a value of the exception ``owner`` as ``[kind, *parts]``.

        Raises OverflowError once the size limit is used up, so that the caller skips the detail.
        """
        # Count a few bytes for each node, so that even a cyclic value reaches the limit.
        self._bytes_left -= 10
        if self._bytes_left < 0:
            raise OverflowError
        if value is owner:
            return ["self"]
        if issubclass(type(value), BaseException) and depth > 0:
            return ["error", self.describe(value, depth - 1)]
        if (composite := _take_apart(value, self._message)) is not None:
            kind, parts = composite
            return [kind, *(self._pack(part, owner, depth) for part in parts)]
        with suppress(InvalidPayload):
            packed = _pack_leaf(value)
            if (size := len(encode(packed).encode())) < self._bytes_left:
                self._bytes_left -= size
                return packed
        self.is_partial = True
        return ["unrecorded", integer_attributes(value)]


def _read_state(error: BaseException) -> dict[str, Any]:
    """Return an exception's attributes by name."""
    # Slots, such as OSError.errno, are not in vars().
    slots = (name for name, _ in getmembers_static(type(error), ismemberdescriptor))
    state = {}
    for name in slots:
        if (value := getattr(error, name, None)) is not None:
            state[name] = value
    if isinstance(error, psycopg.Error):
        # Add the state that psycopg would pickle, which has the fields of ``diag`` as plain data.
        # __reduce__() returns the class, the arguments and, optionally, that state.
        pickled_state = error.__reduce__()[2:3]
        return state | dict(*pickled_state)
    return state | vars(error)


def _plain_form(value: Any) -> str | dict[str, int]:
    """Return a value as JSON without collection tags, or else its integer attributes."""
    with suppress(InvalidPayload):
        text = encode_within_size_limit(value, "value")
        if not has_collection_tag(json.loads(text)):
            return text
    return integer_attributes(value)


def _detail_getters(
    error: BaseException, state: dict[str, Any], stored: dict[str, Any]
) -> dict[str, Callable[[], Any]]:
    """Return a function, by name, that gets each value whose plain version may be inexact.

    They are functions because getting a value may raise, which must skip only that detail.
    """

    def redacted(value: Any, plain: object) -> Any:
        # A string is the whole value as JSON, so it is stored anyway and needs no redacting.
        return value if isinstance(plain, str) else redact(value)

    def is_plain_enough(value: Any, plain: object) -> bool:
        return isinstance(plain, str) and type(value) in {str, int, float, bool, type(None)}

    details: dict[str, Callable[[], Any]] = {
        name: partial(redacted, state[name], plain)
        for name, plain in stored["attributes"].items()
        if not is_plain_enough(state[name], plain)
    }
    if isinstance(error, ValidationError) and state.get("params") is not None:
        details["message"] = partial(message_with_params, error)
    if PYDANTIC_ERROR in stored["classes"]:
        details[_PYDANTIC_DETAIL] = partial(pydantic_parts, error, stored["message"])
    if isinstance(error, BaseExceptionGroup):
        details.pop("exceptions", None)
    elif not all(map(is_plain_enough, error.args, stored["args"])):
        details["args"] = lambda: tuple(map(redacted, error.args, stored["args"]))
    return details


def _take_apart(value: Any, message: str) -> tuple[str, Any] | None:
    """Return the kind and the parts of a composite value."""
    kind = type(value)
    for base in kind.__mro__:
        if name := _FORM_NAMES.get(_dotted_path(base)):
            return name, FORMS[name].parts(value, message)
    if issubclass(kind, Enum):
        return "enum", [_dotted_path(kind), value.value]
    if issubclass(kind, dict) and not issubclass(kind, MultiValueDict):
        return "dict", value.items()
    if issubclass(kind, list):
        return "list", value
    return (kind.__name__, value) if kind in _COLLECTIONS.values() else None


def _pack_leaf(value: Any) -> list[Any]:
    """Pack a value that has no parts, or raise InvalidPayload."""
    if type(value) is not bytes:
        return ["value", to_json(value, ("value",))]
    # As text, so that an erasure can search it.
    try:
        return ["bytes", value.decode(), "utf-8"]
    except UnicodeDecodeError:
        return ["bytes", value.decode("latin-1"), "latin-1"]


class _Reader:
    """Builds an exception from its stored form."""

    @cached_property
    def _exception_classes(self) -> dict[str, list[type]]:
        """All loaded exception classes, by dotted path."""
        load_relation_errors()
        return _loaded_subclasses(BaseException)

    def find_classes(self, stored: dict[str, Any]) -> tuple[str, list[type]]:
        """Return the first stored class path that is loaded, and all classes with that path."""
        if stored["classes"][0].startswith(BOTOCORE_ERROR_PREFIX):
            load_botocore_errors()
            # Clear the cached property, so that it includes the new classes.
            vars(self).pop("_exception_classes", None)
        candidates = (
            (path, self._exception_classes.get(path) or _find_moved_class(path))
            for path in stored["classes"]
        )
        return next((path, kinds) for path, kinds in candidates if kinds)

    def rebuild(self, stored: dict[str, Any]) -> BaseException:
        """Return an exception of the stored class, with the stored message."""
        # A class that is defined inside a function exists once per call, always with the same
        # path. The handler may catch any of these namesakes.
        _, kinds = self.find_classes(stored)
        kinds = [kind for kind in kinds if not issubclass(kind, OutcomeAsError)]
        kind, *namesakes = reversed(kinds)
        try:
            error = self._instantiate(kind, stored)
        except TypeError as problem:
            raise StepError(
                f"A step's {_dotted_path(kind)} can't be raised again. Catch it inside the step."
            ) from problem
        # Use a new subclass that inherits from all namesakes, and prints the stored message.
        if namesakes or error_message_text(error) != stored["message"]:
            body = {"__str__": lambda _: stored["message"], "__module__": __name__}
            # Some classes of extension modules are final.
            with suppress(TypeError):
                error = self._instantiate(type(kind.__name__, (kind, *namesakes), body), stored)
        # The same `except` clause must catch it again.
        return as_error(error) if "builtins.Exception" in stored["classes"] else error

    def _instantiate(self, kind: Any, stored: dict[str, Any]) -> BaseException:
        """Create an instance of ``kind`` without its constructor, and restore its attributes."""
        state = {name: _read_plain(value) for name, value in stored["attributes"].items()}
        state["args"] = tuple(map(_read_plain, stored["args"]))
        state["__cause__"] = stored["cause"] and self.rebuild(stored["cause"])
        details = dict(stored.get("details", {}))
        error = None
        # Only pydantic can fill in one of its errors, whose contents aren't attributes.
        if PYDANTIC_ERROR in stored["classes"] and "details" in stored:
            with _skipping_on_error():
                title_and_lines = self._unpack(details.pop(_PYDANTIC_DETAIL), owner=None)
                error = build_pydantic_error(kind, *title_and_lines)
            if error is None:
                # Make these methods raise, or the empty instance would claim to have no errors.
                state |= dict.fromkeys(["errors", "error_count", "json"], Unrecorded())
        if error is None:
            error = self._allocate(kind, stored)
        # Replace the plain version of each value whose detail can be read.
        for name, packed in details.items():
            with _skipping_on_error():
                state[name] = self._unpack(packed, error)
        for name, value in state.items():
            with suppress(AttributeError, TypeError):
                BaseException.__setattr__(error, name, value)
        if isinstance(error, ValidationError):
            recover_messages(error, stored["message"])
        return error

    def _allocate(self, kind: Any, stored: dict[str, Any]) -> BaseException:
        """Return an empty instance, made by the nearest ``__new__`` that is not Python code."""
        native = kind
        while not isbuiltin(native.__new__):
            native = native.__base__
        try:
            error: BaseException = native.__new__(kind)
        except TypeError:
            # An exception group can't be created without its message and its members.
            members = list(map(self.rebuild, stored["members"]))
            error = native.__new__(kind, stored["message"], members)
        return error

    def _unpack(self, packed: list[Any], owner: BaseException | None) -> Any:
        """Reverse ``_Writer._pack``."""
        kind, *parts = packed
        leaf_builders: dict[str, Callable[..., Any]] = {
            "self": lambda: owner,
            "error": self.rebuild,
            "value": from_json,
            "bytes": str.encode,
            "unrecorded": Unrecorded,
        }
        if kind in leaf_builders:
            return leaf_builders[kind](*parts)
        parts = [self._unpack(part, owner) for part in parts]
        if kind == "enum":
            class_path = parts[0]
            enum_class = _loaded_subclasses(Enum)[class_path][-1]
            return enum_class(parts[1])
        return FORMS[kind].build(*parts) if kind in FORMS else _COLLECTIONS[kind](parts)


def _read_plain(value: str | dict[str, int]) -> Any:
    return decode_value(value) if isinstance(value, str) else Unrecorded(value)


@contextmanager
def _skipping_on_error() -> Iterator[None]:
    """Skip a detail that fails: the code of its class may raise anything, or have changed."""
    try:
        yield
    except Exception as error:
        # An error that ends the attempt, such as the job's timeout, must not be swallowed.
        if isinstance(error, AttemptError) and not isinstance(error, StepError):
            raise


def _find_moved_class(path: str) -> list[type]:
    """Return a moved or renamed exception class, if its former name still leads to it."""
    module = path
    names: list[str] = []
    while module and module not in sys.modules:
        module, _, name = module.rpartition(".")
        names.insert(0, name)
    target: object = sys.modules.get(module)
    for name in names:
        target = getattr_static(target, name, None)
    return [target] if isinstance(target, type) and issubclass(target, BaseException) else []


def _loaded_subclasses(base: type) -> dict[str, list[type]]:
    loaded: dict[str, list[type]] = {}
    for subclass in dict.fromkeys(_subclasses(base)):
        loaded.setdefault(_dotted_path(subclass), []).append(subclass)
    return loaded


def _subclasses(kind: type) -> Iterator[type]:
    yield kind
    subclasses: list[type] = type.__subclasses__(kind)
    for subclass in subclasses:
        yield from _subclasses(subclass)


def _dotted_path(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"
